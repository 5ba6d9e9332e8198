"""
The fast path for writes: create, update, patch and delete, for users whose identity and permissions are cached.

It also serves the binding and status subresources, which are written for every Pod.

Until the body is parsed, each step either succeeds with certainty or falls back to the handler. After that, the
handler's write path runs, with the same rules and error messages.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Hashable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING

from aiohttp import web

from cluster.apiserver import responses
from cluster.apiserver.authentication.authenticator import Authenticator
from cluster.apiserver.authorization.authorizer import UnionAuthorizer
from cluster.apiserver.call import Call
from cluster.apiserver.fast_path.authorization_cache import AuthorizationCache, CachedRoute, route_size
from cluster.apiserver.fast_path.deadlines import Deadlines
from cluster.apiserver.fast_path.heads import HeaderCache, ParsedHeaders, WriteHead
from cluster.apiserver.in_flight import InFlight, Slot
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.request_timeout import seconds_allowed
from cluster.apiserver.requests import Decision, UserInfo
from cluster.apiserver.router import Route, route, segments_are_safe
from cluster.apiserver.verbs import Verbs
from cluster.machinery.memo import KIB, MIB, Memo
from cluster.machinery.status_errors import ApiError

if TYPE_CHECKING:
    from cluster.apiserver.audit.trail import Trail
    from cluster.apiserver.fast_path.auditing import Auditing

BODY_LIMIT = 64 << 10
"""The maximum body size in bytes on the fast path. Larger requests are streamed to the handler."""
_PLACEHOLDER = "x"
_VERBS = frozenset(["create", "update", "patch", "delete"])
_SUBRESOURCES = (b"/binding", b"/status")
_PARAMETERS = frozenset(["fieldManager", "fieldValidation", "dryRun", "force", "timeout"])

log = logging.getLogger(__name__)

ResponseCallback = Callable[[web.Response], None]


@dataclass(slots=True, eq=False)
class WriteRoute(CachedRoute):
    """The resolved route of a write method and URL."""

    deadlines: Deadlines
    ended: dict[int, Callable[[float], None]] = field(default_factory=dict)
    """By status code, a callback that records the duration in seconds of each response in the metrics."""


@dataclass(slots=True)
class WriteRequest:
    """A write request on the fast path. Implements `MinimalRequest`."""

    cached_route: WriteRoute
    user: UserInfo
    name: str
    target: bytes
    head: ParsedHeaders
    address: str
    began: float
    size: int
    """The size of head and body in bytes."""
    body_at: int
    body: bytes = b""

    @property
    def headers(self) -> Mapping[str, str]:
        return self.head.headers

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
        auditing: "Auditing | None" = None,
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
        self._routes: Memo[Hashable, WriteRoute | None] = Memo("write_routes", 8 * MIB, entry_limit=256 * KIB)
        self._authorization = AuthorizationCache(registry, authorizer, in_flight)
        self._request_timeout = request_timeout
        self._auditing = auditing
        self._deadlines: Memo[float, Deadlines] = Memo("write_timers", 64 * KIB)
        """One timer for each timeout that clients use. Running writes and cached routes keep an evicted one."""

    def open(self, head: WriteHead, peer: bytes | None, address: str, now: float) -> WriteRequest | None:
        """
        Authenticate a write and resolve its route. Return None to fall back to the handler.

        Args:
            peer: The connection's client certificate.
            address: The client's IP address.
            now: The start time (perf_counter).
        """
        headers = self._headers.read(head.block)
        if headers is None or self.in_flight.draining or (headers.forwarded and self._auditing is not None):
            return None
        user = self._authenticator.cached_user(headers.token, peer)
        if user is None:
            return None
        cached_route, name = self._find(head)
        if cached_route is None:
            return None
        if self._is_remote(cached_route.route):
            return None
        return WriteRequest(
            cached_route, user, name, head.target, headers, address, now, head.end + head.length, head.end
        )

    def start(self, write: WriteRequest, data: bytes, respond: ResponseCallback) -> "asyncio.Task[None] | None":
        """
        Start a fully received write in a task, which passes its response to `respond`.

        The caller cancels the task if the client disconnects. Return None if the write is not certain to be allowed or
        no slot is free; the handler then rejects or queues the request.
        """
        cached_route = write.cached_route
        allowed = self._authorization.authorize(cached_route, write.user, write.name)
        if allowed is None:
            return None
        access, decision = allowed
        slot = self.in_flight.try_enter_write(access.flow)
        if slot is None:
            return None
        write.body = data[write.body_at :]
        trail = None
        if self._auditing is not None:
            trail = self._auditing.begin(cached_route, access, write.name, write.target, write.head, write.address)
        task = asyncio.get_running_loop().create_task(self._run(write, slot, decision, trail, respond))
        cached_route.deadlines.begin(task)
        task.add_done_callback(partial(self._on_done, slot, cached_route.deadlines))
        return task

    async def _run(
        self, write: WriteRequest, slot: Slot, decision: Decision, trail: "Trail | None", respond: ResponseCallback
    ) -> None:
        task, deadlines = asyncio.current_task(), write.cached_route.deadlines
        assert task is not None  # noqa: S101 - `start` runs this in a task
        recorder = None if self._auditing is None else self._auditing.recorder
        try:
            if trail is not None and recorder is not None:
                await recorder.received(trail)
                trail.decide(decision)
                await trail.read_large_request(write.body, write.user)
            response = await self._execute(write, slot, trail)
        except asyncio.CancelledError:
            if not deadlines.expired(task):
                if trail is not None and recorder is not None:
                    recorder.end(trail, write.body)  # the client disconnected, but the write may have happened
                raise
            task.uncancel()
            response = responses.error(responses.as_api_error(TimeoutError()))
        except Exception as error:
            response = responses.error(responses.as_api_error(error))
            if trail is not None:
                trail.panic(error)
        finally:
            slot.leave()
        ended = write.cached_route.ended.get(response.status)
        if ended is None:
            ended = self.in_flight.ended_with(write.cached_route.route, response.status)
            write.cached_route.ended[response.status] = ended
        ended(time.perf_counter() - write.began)
        if trail is not None and recorder is not None:
            deadlines.end(task)
            response.headers["Audit-Id"] = trail.id
            for done in recorder.end(trail, write.body, response):
                await done
        respond(response)

    async def _execute(self, write: WriteRequest, slot: Slot, trail: "Trail | None") -> web.Response:
        request_route = write.cached_route.route
        if write.name:
            subresource = f"/{request_route.subresource}" if request_route.subresource else ""
            path = request_route.path[: -len(_PLACEHOLDER + subresource)] + write.name + subresource
            request_route = replace(request_route, path=path, name=write.name)
        call = Call(write, request_route, write.user, write.cached_route.kind)
        if trail is not None:
            call.audit_annotations = trail.annotations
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
        finally:
            if trail is not None:
                trail.submitted_metadata = call.submitted_metadata
        if slot.flow is not None:
            response.headers.update(slot.flow.headers)
        return response

    def _on_done(self, slot: Slot, deadlines: Deadlines, task: "asyncio.Task[None]") -> None:
        """Clean up after the task, which may have been cancelled before it started."""
        slot.leave()
        deadlines.end(task)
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
        self._routes.valid_for(self._registry.generation)
        cached_route = self._routes.get(key)
        if cached_route is None and key not in self._routes:
            cached_route = self._resolve_route(head.method, path, subresource, query)
            self._routes.put(key, cached_route, route_size(path, query))
        return cached_route, name

    def _resolve_route(self, method: str, path: bytes, subresource: bytes, query: bytes) -> WriteRoute | None:
        names_one = bool(subresource) or method != "POST"
        text = f"{path.decode()}/{_PLACEHOLDER}{subresource.decode()}" if names_one else path.decode()
        try:
            request_route = route(method, text, query.decode())
            seconds = seconds_allowed(request_route, self._request_timeout)
        except ApiError:
            return None  # the handler reports the error
        if (
            request_route.verb not in _VERBS
            or request_route.subresource != subresource[1:].decode()
            or not segments_are_safe(request_route)
        ):
            return None
        if request_route.name != (_PLACEHOLDER if names_one else "") or not request_route.query.keys() <= _PARAMETERS:
            return None
        kind = self._registry.find(request_route.group, request_route.version, request_route.resource)
        if kind is None or kind.resource.deprecation:
            return None
        served = kind.resource.subresource(request_route.subresource) if subresource else kind.resource
        if served is None or request_route.verb not in served.verbs:
            return None
        if kind.resource.namespaced != bool(request_route.namespace):
            return None
        deadlines = self._deadlines.get(seconds) or self._deadlines.put(seconds, Deadlines(seconds), KIB)
        return WriteRoute(request_route, kind, deadlines)


def _is_simple_name(name: str) -> bool:
    return name.isascii() and name.replace("-", "").replace(".", "").isalnum() and name[0].isalnum()
