"""
The fast path for writes: create, update, patch and delete, for users whose identity and permissions are cached.

It also serves the binding and status subresources, which are written for every Pod.

Until the body is parsed, each step either succeeds with certainty or falls back to the handler. After that, the
handler's write path runs, with the same rules and error messages.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from aiohttp import web

from cluster.apiserver import responses
from cluster.apiserver.authentication.authenticator import Authenticator
from cluster.apiserver.authorization.authorizer import UnionAuthorizer
from cluster.apiserver.call import Call
from cluster.apiserver.fast_path.authorization_cache import AuthorizationCache, CachedRoute
from cluster.apiserver.fast_path.deadlines import Deadlines
from cluster.apiserver.fast_path.heads import HeaderCache, WriteHead
from cluster.apiserver.in_flight import InFlight, Slot
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.requests import UserInfo
from cluster.apiserver.router import Route, route, segments_are_safe
from cluster.apiserver.verbs import Verbs
from cluster.machinery.status_errors import ApiError

BODY_LIMIT = 64 << 10
"""The maximum body size in bytes on the fast path. Larger requests are streamed to the handler."""
ROUTE_CACHE_SIZE = 4096
_PLACEHOLDER = "x"
_VERBS = frozenset(["create", "update", "patch", "delete"])
_SUBRESOURCES = (b"/binding", b"/status")
_PARAMETERS = frozenset(["fieldManager", "fieldValidation", "dryRun", "force", "pretty"])

log = logging.getLogger(__name__)

ResponseCallback = Callable[[web.Response], None]


@dataclass(slots=True, eq=False)
class WriteRoute(CachedRoute):
    """The resolved route of a write method and URL."""

    ended: dict[int, Callable[[float], None]] = field(default_factory=dict)
    """By status code, a callback that records the duration in seconds of each response in the metrics."""


@dataclass(slots=True)
class WriteRequest:
    """A write request on the fast path. Implements `MinimalRequest`."""

    cached_route: WriteRoute
    user: UserInfo
    name: str
    headers: Mapping[str, str]
    began: float
    size: int
    """The size of head and body in bytes."""
    body_at: int
    body: bytes = b""

    async def read(self) -> bytes:
        return self.body


class FastWrites:
    def __init__(
        self,
        registry: Registry,
        verbs: Verbs,
        authenticator: Authenticator,
        authorizer: UnionAuthorizer,
        in_flight: InFlight,
        is_remote: Callable[[Route], bool],
        request_timeout: float,
        write_subresource: Callable[[Verbs, Call], Awaitable[web.StreamResponse]],
    ) -> None:
        """
        Create the write fast path.

        Args:
            write_subresource: Serves subresources.
            is_remote: Returns whether another server serves a route.
            request_timeout: The timeout for a write, in seconds.
        """
        self._registry = registry
        self._verbs = verbs
        self._authenticator = authenticator
        self.in_flight = in_flight
        self._is_remote = is_remote
        self._write_subresource = write_subresource
        self._headers = HeaderCache()
        self._routes: dict[tuple[str, bytes, bytes, bytes], WriteRoute | None] = {}
        self._authorization = AuthorizationCache(registry, authorizer, in_flight, self._routes.clear)
        self._deadlines = Deadlines(request_timeout)

    def open(self, head: WriteHead, peer: bytes | None, now: float) -> WriteRequest | None:
        """
        Authenticate and authorize a write. Return None to fall back to the handler.

        Args:
            peer: The connection's client certificate.
            now: The start time (perf_counter).
        """
        headers = self._headers.read(head.block)
        if headers is None or self.in_flight.draining:
            return None
        user = self._authenticator.cached_user(headers.token, peer)
        if user is None:
            return None
        cached_route, name = self._find(head)
        if cached_route is None:
            return None
        resource = cached_route.kind.resource
        if self._registry.find(resource.group, resource.version, resource.plural) is not cached_route.kind:
            self._routes.clear()
            return None
        if self._is_remote(cached_route.route) or not self._authorization.allows(cached_route, user):
            return None
        return WriteRequest(cached_route, user, name, headers.headers, now, head.end + head.length, head.end)

    def start(self, write: WriteRequest, data: bytes, respond: ResponseCallback) -> "asyncio.Task[None] | None":
        """
        Start a fully received write in a task, which passes its response to `respond`.

        The caller cancels the task if the client disconnects. Return None if no slot is free; the handler then queues
        the request.
        """
        slot = self.in_flight.try_enter_write(self._authorization.flow(write.cached_route, write.user))
        if slot is None:
            return None
        write.body = data[write.body_at :]
        task = asyncio.get_running_loop().create_task(self._run(write, slot, respond))
        self._deadlines.begin(task)
        task.add_done_callback(partial(self._on_done, slot))
        return task

    async def _run(self, write: WriteRequest, slot: Slot, respond: ResponseCallback) -> None:
        task = asyncio.current_task()
        try:
            response = await self._execute(write, slot)
        except asyncio.CancelledError:
            if task is None or not self._deadlines.expired(task):
                raise
            task.uncancel()
            response = responses.error(responses.as_api_error(TimeoutError()))
        except Exception as error:
            response = responses.error(responses.as_api_error(error))
        finally:
            slot.leave()
        ended = write.cached_route.ended.get(response.status)
        if ended is None:
            ended = self.in_flight.ended_with(write.cached_route.route, response.status)
            write.cached_route.ended[response.status] = ended
        ended(time.perf_counter() - write.began)
        respond(response)

    async def _execute(self, write: WriteRequest, slot: Slot) -> web.Response:
        request_route = write.cached_route.route
        if write.name:
            subresource = f"/{request_route.subresource}" if request_route.subresource else ""
            path = request_route.path[: -len(_PLACEHOLDER + subresource)] + write.name + subresource
            request_route = replace(request_route, path=path, name=write.name)
        call = Call(write, request_route, write.user, write.cached_route.kind)
        try:
            if request_route.subresource:
                written = await self._write_subresource(self._verbs, call)
                if not isinstance(written, web.Response):
                    raise TypeError(f"{request_route.path} returned a streaming response")
                response = written
            else:
                response = await self._verbs.write(call)
        except ApiError as error:
            if not call.warnings:
                raise
            response = responses.error(error)
            responses.add_warnings(response, call.warnings)
        if slot.flow is not None:
            response.headers.update(slot.flow.headers)
        return response

    def _on_done(self, slot: Slot, task: "asyncio.Task[None]") -> None:
        """Clean up after the task, which may have been cancelled before it started."""
        slot.leave()
        self._deadlines.end(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            log.error("cannot send the response to a write", exc_info=error)

    def _find(self, head: WriteHead) -> tuple[WriteRoute | None, str]:
        path, _, query = head.target.partition(b"?")
        name = ""
        subresource = next((p for p in _SUBRESOURCES if path.endswith(p)), b"")
        if subresource or head.method != "POST":
            path, _, last = path.removesuffix(subresource).rpartition(b"/")
            name = last.decode()
            if not _is_simple_name(name):
                return None, ""
        key = (head.method, path, subresource, query)
        try:
            return self._routes[key], name
        except KeyError:
            if len(self._routes) >= ROUTE_CACHE_SIZE:
                self._routes.clear()
            found = self._routes[key] = self._resolve_route(head.method, path, subresource, query)
            return found, name

    def _resolve_route(self, method: str, path: bytes, subresource: bytes, query: bytes) -> WriteRoute | None:
        names_one = bool(subresource) or method != "POST"
        text = f"{path.decode()}/{_PLACEHOLDER}{subresource.decode()}" if names_one else path.decode()
        try:
            found = route(method, text, query.decode())
        except ApiError:
            return None  # the handler reports the error
        if found.verb not in _VERBS or found.subresource != subresource[1:].decode() or not segments_are_safe(found):
            return None
        if found.name != (_PLACEHOLDER if names_one else "") or not found.query.keys() <= _PARAMETERS:
            return None
        kind = self._registry.find(found.group, found.version, found.resource)
        if kind is None or kind.resource.deprecation:
            return None
        served = kind.resource.subresource(found.subresource) if subresource else kind.resource
        if served is None or found.verb not in served.verbs:
            return None
        return WriteRoute(found, kind) if kind.resource.namespaced == bool(found.namespace) else None


def _is_simple_name(name: str) -> bool:
    return name.isascii() and name.replace("-", "").replace(".", "").isalnum() and name[0].isalnum()
