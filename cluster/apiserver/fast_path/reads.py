"""
The fast path for reads: GET and LIST from the watch cache, for users whose identity and permissions are cached.

Each step either succeeds with certainty or falls back to the handler. No error response is produced here, so error
messages exist in one place. Users, routes and authorization decisions are cached until their inputs change.
"""

import asyncio
import re
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from cluster.apiserver.authentication.authenticator import Authenticator
from cluster.apiserver.authorization.authorizer import UnionAuthorizer
from cluster.apiserver.fast_path.authorization_cache import AuthorizationCache, CachedRoute, route_size
from cluster.apiserver.fast_path.heads import HeaderCache
from cluster.apiserver.flow_control.controller import list_width
from cluster.apiserver.in_flight import InFlight, Slot
from cluster.apiserver.negotiation import OBJECT, PARTIAL, View
from cluster.apiserver.reads import list_options, representations, selection
from cluster.apiserver.reads.list import Lister, is_served_from_cache
from cluster.apiserver.reads.list_options import ListOptions
from cluster.apiserver.reads.selection import Matches
from cluster.apiserver.registry.kinds import Kind
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.request_timeout import seconds_allowed
from cluster.apiserver.requests import Decision, UserInfo
from cluster.apiserver.router import Route, route, segments_are_safe
from cluster.machinery.memo import KIB, MIB, Memo, size_of
from cluster.machinery.status_errors import ApiError
from cluster.store.cacher import Cacher

if TYPE_CHECKING:
    from cluster.apiserver.audit.trail import Trail
    from cluster.apiserver.fast_path.auditing import Auditing

_NAME = re.compile(rb"[A-Za-z0-9][-A-Za-z0-9._:]*")
_PLACEHOLDER = "x"
_PARAMETERS = frozenset(
    ["resourceVersion", "resourceVersionMatch", "limit", "labelSelector", "fieldSelector", "timeout"]
)


@dataclass(slots=True, eq=False)
class ReadRoute(CachedRoute):
    ended: Callable[[float], None]
    """Records the duration in seconds of each response in the metrics."""
    consistent: bool
    """Whether the read must wait until the cache contains all earlier writes."""
    options: ListOptions | None = None
    """The list options; None for a single object."""
    matches: Matches = selection.everything


@dataclass(slots=True)
class ReadRequest:
    """A read request on the fast path."""

    cached_route: ReadRoute
    user: UserInfo
    name: str
    view: View
    accepts_gzip: bool
    began: float
    slot: Slot
    _reads: "FastReads"
    decision: Decision
    trail: "Trail | None"
    """The audit record, until its events have been emitted."""

    def body_parts(self) -> tuple[bytes, ...] | None:
        """Return the body in parts from the current cache, or None to fall back to the handler."""
        return self._reads.body_parts(self)

    def close(self) -> None:
        """Release the request's slot. The response may still be in transit."""
        self.slot.leave()

    def response_headers(self) -> bytes:
        """Return the header lines that identify the request's flow and audit record."""
        lines = b"" if self.slot.flow is None else self.slot.flow.lines
        return lines if self.trail is None else b"%bAudit-Id: %b\r\n" % (lines, self.trail.id.encode())

    def audit(self, status: int | None) -> asyncio.Future[Any] | None:
        """
        Emit the audit events, if any. Return a future if the response must wait for a blocking backend.

        Args:
            status: None if the client disconnected.
        """
        trail, auditing, self.trail = self.trail, self._reads.auditing, None
        if trail is None or auditing is None:
            return None
        waiting = auditing.end_read(trail, self.decision, status)
        if len(waiting) > 1:
            return asyncio.gather(*waiting)
        return waiting[0] if waiting else None


class FastReads:
    def __init__(
        self,
        registry: Registry,
        cache: Cacher,
        lister: Lister,
        authenticator: Authenticator,
        authorizer: UnionAuthorizer,
        in_flight: InFlight,
        is_remote: Callable[[Route], bool],
        auditing: "Auditing | None" = None,
    ) -> None:
        """
        Create the read fast path.

        Args:
            is_remote: Returns whether another server serves a route.
        """
        self._registry = registry
        self.cache = cache
        self._lister = lister
        self._authenticator = authenticator
        self.in_flight = in_flight
        self._is_remote = is_remote
        self.auditing = auditing
        self._headers = HeaderCache()
        self._routes: Memo[Hashable, ReadRoute | None] = Memo("read_routes", 16 * MIB, entry_limit=256 * KIB)
        """Lists by their target, and single objects by (path without the name, query)."""
        self._authorization = AuthorizationCache(registry, authorizer, in_flight)

    def open(self, target: bytes, block: bytes, peer: bytes | None, address: str, now: float) -> ReadRequest | None:
        """
        Authorize a read and acquire its slot. Return None to fall back to the handler.

        Args:
            target: The path and query.
            block: The header lines.
            peer: The connection's client certificate.
            address: The client's IP address.
            now: The start time (perf_counter).
        """
        head = self._headers.read(block)
        if head is None or (head.forwarded and self.auditing is not None):
            return None
        user = self._authenticator.cached_user(head.token, peer)
        if user is None:
            return None
        name = ""
        self._routes.valid_for(self._registry.generation)
        cached_route = self._routes.get(target)
        if cached_route is None:
            cached_route, name = self._find(target)
            if cached_route is None:
                return None
        kind = cached_route.kind
        if head.view.shape != OBJECT and (head.view.shape != PARTIAL or cached_route.options is not None):
            return None
        if self._is_remote(cached_route.route) or self.in_flight.draining:
            return None
        allowed = self._authorization.authorize(cached_route, user, name)
        if allowed is None:
            return None
        access, decision = allowed
        trail = None
        if self.auditing is not None:
            trail = self.auditing.begin(cached_route, access, name, target, head, address)
            if trail is not None and self.auditing.needs_handler(trail):
                return None
        width = list_width(kind, cached_route.route.namespace) if cached_route.options is not None else 1
        slot = self.in_flight.try_enter_read(access.flow, width)
        if slot is None:
            return None
        return ReadRequest(cached_route, user, name, head.view, head.accepts_gzip, now, slot, self, decision, trail)

    def body_parts(self, read: ReadRequest) -> tuple[bytes, ...] | None:
        cached_route = read.cached_route
        kind = cached_route.kind
        if cached_route.options is not None:
            return self._lister.parts(kind, cached_route.route.namespace, cached_route.options, cached_route.matches)
        entry = kind.cache.get(cached_route.route.namespace, read.name)
        if entry is None or entry.api_version != kind.resource.api_version:
            return None
        if read.view.shape == PARTIAL:
            return (representations.one(kind, entry, read.view),)
        return (kind.encode(entry),)

    def _find(self, target: bytes) -> tuple[ReadRoute | None, str]:
        path, _, query = target.partition(b"?")
        base, _, last = path.rpartition(b"/")
        if _NAME.fullmatch(last):
            key = (base, query)
            cached_route = self._routes.get(key)
            if cached_route is None and key not in self._routes:
                cached_route = self._cache_route(key, self._read_object, base, query)
            if cached_route is not None:
                return cached_route, last.decode()
        if target in self._routes:
            return None, ""
        return self._cache_route(target, self._read_list, path, query), ""

    def _cache_route(
        self, key: Hashable, read: Callable[[bytes, bytes], ReadRoute | None], path: bytes, query: bytes
    ) -> ReadRoute | None:
        try:
            request_route = read(path, query)
        except (ApiError, UnicodeDecodeError, ValueError):
            request_route = None  # the handler reports the error
        return self._routes.put(key, request_route, size_of(key) if request_route is None else route_size(path, query))

    def _read_object(self, base: bytes, query: bytes) -> ReadRoute | None:
        request_route = route("GET", f"{base.decode()}/{_PLACEHOLDER}", query.decode())
        kind = self._kind(request_route, "get")
        if (
            kind is None
            or request_route.name != _PLACEHOLDER
            or kind.resource.namespaced != bool(request_route.namespace)
        ):
            return None
        version = request_route.query.get("resourceVersion", "")
        return (
            ReadRoute(request_route, kind, self.in_flight.ended_with(request_route, 200), version == "")
            if version in ("", "0")
            else None
        )

    def _read_list(self, path: bytes, query: bytes) -> ReadRoute | None:
        request_route = route("GET", path.decode(), query.decode())
        kind = self._kind(request_route, "list")
        if kind is None or request_route.name or (request_route.namespace and not kind.resource.namespaced):
            return None
        options = list_options.parse(request_route)
        if not is_served_from_cache(options) or options.resource_version not in ("", "0"):
            return None
        matches = selection.build(kind.resource, options.label_selector, options.field_selector)
        ended = self.in_flight.ended_with(request_route, 200)
        return ReadRoute(request_route, kind, ended, options.resource_version == "", options, matches)

    def _kind(self, request_route: Route, verb: str) -> Kind | None:
        """Return the route's kind if the fast path can serve this verb for it, otherwise None."""
        if request_route.verb != verb or request_route.subresource or not segments_are_safe(request_route):
            return None
        if not request_route.query.keys() <= _PARAMETERS:
            return None
        seconds_allowed(request_route, 1.0)  # raises for a timeout that the handler rejects
        kind = self._registry.find(request_route.group, request_route.version, request_route.resource)
        if kind is None or kind.resource.deprecation:
            return None
        return kind if verb in kind.resource.verbs else None
