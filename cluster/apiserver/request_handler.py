"""The request pipeline: routing, authentication, authorization, flow control and dispatch to the verb."""

import asyncio
import time
from dataclasses import replace
from typing import Protocol

from aiohttp import web

from cluster.api.resources import PODS
from cluster.apiserver import responses
from cluster.apiserver.aggregation.aggregator import Aggregator
from cluster.apiserver.authentication.impersonation import impersonate, requested_user
from cluster.apiserver.authorization.authorizer import forbidden_error
from cluster.apiserver.call import Call
from cluster.apiserver.encoding import indentation
from cluster.apiserver.in_flight import InFlight
from cluster.apiserver.negotiation import View, negotiate, not_acceptable
from cluster.apiserver.profile import PublicPages, Views
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.request_timeout import seconds_allowed
from cluster.apiserver.requests import ANONYMOUS, Attributes, Authorizer, Decision, Impersonation, UserInfo
from cluster.apiserver.router import Route, request_attributes, route, segments_are_safe
from cluster.apiserver.subresources import binding_and_eviction
from cluster.apiserver.subresources.dispatch import Subresources
from cluster.apiserver.verbs import Verbs
from cluster.machinery.decode import BODY_LIMIT, too_large
from cluster.machinery.status_errors import ApiError, BadRequest, method_not_allowed

_LONG_RUNNING = frozenset({"log", "exec", "attach", "portforward", "proxy", "tunnel"})
_READS = frozenset({"get", "list", "watch"})
_SESSIONS = frozenset({"exec", "attach", "portforward"})


class Authenticate(Protocol):
    async def __call__(self, request: web.BaseRequest) -> UserInfo:
        """Raises Unauthorized."""


class RequestHandler:
    """The aiohttp request handler. `pages` serves the non-resource URLs."""

    def __init__(
        self,
        *,
        registry: Registry,
        verbs: Verbs,
        subresources: Subresources,
        authenticate: Authenticate,
        authorizer: Authorizer,
        pages: "Pages",
        reviews: "Reviews",
        aggregator: Aggregator,
        in_flight: InFlight,
        request_timeout: float = 60.0,
        constrained_impersonation: bool = True,
        audit: "Audit | None" = None,
        views: Views | None = None,
        viewed: frozenset[tuple[str, str]] = frozenset(),
        connected: frozenset[tuple[str, str, str]] = frozenset(),
        public: PublicPages | None = None,
    ) -> None:
        """`views` serves the `viewed` resources (group, plural) and the `connected` subresources."""
        self._registry = registry
        self._verbs = verbs
        self.subresources = subresources
        self._authenticate = authenticate
        self._authorizer = authorizer
        self._pages = pages
        self._reviews = reviews
        self._aggregator = aggregator
        self._constrained_impersonation = constrained_impersonation
        self._audit = audit
        self._in_flight = in_flight
        self._request_timeout = request_timeout
        self._views = views
        self._viewed = viewed
        self._connected = connected
        self._public = public

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        began = time.perf_counter()
        request_route: Route | None = None
        try:
            request_route = route(request.method, request.rel_url.raw_path, request.rel_url.raw_query_string)
            if request_route.verb == "watch" or request_route.subresource in _LONG_RUNNING:
                response = await self._serve(request, request_route)
            else:
                ended = self._in_flight.delay_drain()  # the request takes a slot only once it is authorized
                try:
                    async with asyncio.timeout(seconds_allowed(request_route, self._request_timeout)):
                        response = await self._serve(request, request_route)
                finally:
                    ended()
        except ApiError as error:
            response = responses.error(error)
        except web.HTTPRequestEntityTooLarge:
            response = responses.error(too_large())
        except (ConnectionResetError, web.HTTPException):
            raise
        except Exception as error:
            response = responses.error(responses.as_api_error(error))
            if self._audit is not None:
                self._audit.failed(request, error)
        view = _response_view(request)
        if view.yaml:
            response = await responses.as_yaml(response, f"address {request.remote}")
        elif view.protobuf and request_route is not None and self._encodes(request_route, response):
            response = await responses.as_protobuf(response, f"address {request.remote}")
        elif request_route is not None and self._indents(request, request_route, response):
            await responses.indent(response, f"address {request.remote}")
        if request_route is not None:
            self._in_flight.ended(request_route, response.status, time.perf_counter() - began)
        resource, name = (request_route.resource, request_route.name) if request_route is not None else ("", "")
        if self._in_flight.closes_after(resource, name) and not response.prepared:
            response.force_close()
        return response

    def _encodes(self, request_route: Route, response: web.StreamResponse) -> bool:
        """Return whether this server chooses the response's format. Proxied responses are passed on unchanged."""
        proxied = request_route.subresource in _LONG_RUNNING or self._aggregator.find(request_route) is not None
        return not proxied and response.status != web.HTTPNotAcceptable.status_code

    def _indents(self, request: web.BaseRequest, request_route: Route, response: web.StreamResponse) -> bool:
        if not indentation.is_wanted(request_route.query, request.headers):
            return False
        # Documents with an ETag have one form.
        is_api = request_route.path.startswith("/api") and "ETag" not in response.headers
        return response.status >= web.HTTPBadRequest.status_code or (is_api and self._encodes(request_route, response))

    async def _serve(self, request: web.BaseRequest, request_route: Route) -> web.StreamResponse:
        if self._public is not None and not request_route.resource and (page := self._public.find(request)) is not None:
            return page  # unauthenticated, because a browser needs the page before it can log in
        user = await (
            self._user(request, request_route)
            if self._audit is None
            else self._audited_user(request, request_route, self._audit)
        )
        attributes = request_attributes(request_route, user, request_route.name)
        decision = await self._authorizer.authorize(attributes)
        if self._audit is not None:
            self._audit.decided(request, decision)
        if not decision.allowed:
            raise forbidden_error(attributes, decision.reason)
        if request_route.verb == "watch" or request_route.subresource in _LONG_RUNNING:
            return await self._run(request, attributes, request_route)
        slot = await self._in_flight.enter(attributes, seconds_allowed(request_route, self._request_timeout))
        if self._aggregator.remote and self._aggregator.find(request_route) is not None:
            # Release the seat, so that a slow extension API server does not block other requests.
            slot.delegate()
        try:
            response = await self._run(request, attributes, request_route)
        finally:
            slot.leave()
        if slot.flow is not None and not response.prepared:
            response.headers.update(slot.flow.headers)
        return response

    async def _run(self, request: web.BaseRequest, attributes: Attributes, request_route: Route) -> web.StreamResponse:
        user = attributes.user
        if self._aggregator.remote:
            other = self._aggregator.find(request_route)
            if other is not None:
                _send_continue(request)
                return await other.serve(request, request_route, user)
        if not request_route.resource:
            return await self._pages.serve(request, request_route, user)
        if not segments_are_safe(request_route):
            raise BadRequest(f"the path {request_route.path!r} contains an invalid object name")
        long_running = request_route.verb == "watch" or request_route.subresource in _LONG_RUNNING
        if attributes.verb not in _READS and not long_running and (request.content_length or 0) > BODY_LIMIT:
            raise too_large()  # reject before reading the body
        _send_continue(request)
        if request_route.subresource in _SESSIONS and request_route.verb == "get":
            # A WebSocket starts with a GET, but read access to Pods must not allow running commands in them.
            session = replace(attributes, verb="create")
            decision = await self._authorizer.authorize(session)
            if not decision.allowed:
                raise forbidden_error(session, decision.reason)
        if self._audit is not None and attributes.verb not in _READS and not long_running:
            await self._audit.authorized_write(request, user)
        return await self._resource(request, request_route, user)

    async def _user(self, request: web.BaseRequest, request_route: Route) -> UserInfo:
        return await self._effective_user(request, request_route, await self._authenticate(request))

    async def _audited_user(self, request: web.BaseRequest, request_route: Route, audit: "Audit") -> UserInfo:
        attributes = request_attributes(request_route, ANONYMOUS, request_route.name)
        audit.save_attributes(request, attributes)
        user = await self._authenticate(request)
        long_running = request_route.verb == "watch" or request_route.subresource in _LONG_RUNNING
        await audit.begin(request, replace(attributes, user=user), long_running=long_running)
        return await self._effective_user(request, request_route, user)

    async def _effective_user(self, request: web.BaseRequest, request_route: Route, user: UserInfo) -> UserInfo:
        if (wanted := requested_user(request.headers)) is None:
            return user
        attributes = request_attributes(request_route, user, request_route.name)
        allowed = await impersonate(wanted, attributes, self._authorizer, constrained=self._constrained_impersonation)
        if self._audit is not None:
            self._audit.impersonated(request, allowed)
        return allowed.user

    async def _resource(self, request: web.BaseRequest, request_route: Route, user: UserInfo) -> web.StreamResponse:
        kind = self._registry.find(request_route.group, request_route.version, request_route.resource)
        if kind is None:
            if (request_route.group, request_route.resource, request_route.verb) == (
                "",
                "bindings",
                "create",
            ) and request_route.namespace:
                # The legacy bindings resource; the Pod's name is in the body.
                pods = self._registry.kind(PODS)
                return await binding_and_eviction.bind(self._verbs, Call(request, request_route, user, pods))
            special = await self._reviews.serve(request, request_route, user)
            if special is not None:
                return special
            # The CRD may have just been created through another apiserver and not be in the cache yet.
            kind = await self._registry.find_current(request_route.group, request_route.version, request_route.resource)
            if kind is None:
                proxied = await self._aggregator.peers.serve(request, request_route, user)
                return responses.no_such_page(request_route.path) if proxied is None else proxied
        if request_route.namespace and not kind.resource.namespaced:
            if request_route.resource != "namespaces":
                return responses.no_such_page(request_route.path)
            request_route = replace(request_route, namespace="")
        call = Call(request, request_route, user, kind)
        if kind.resource.deprecation:
            call.warnings.append(kind.resource.deprecation)
        if self._audit is not None:
            call.audit_annotations = self._audit.annotations(request)
        if kind.resource.namespaced and not request_route.namespace:
            if request_route.name:
                return responses.no_such_page(request_route.path)
            if request_route.verb not in _READS:
                raise method_not_allowed()
        try:
            if (
                self._views is not None
                and (request_route.group, request_route.resource) in self._viewed
                and not (kind.custom and "create" in kind.resource.verbs)  # a user's CRD has taken over the group
            ):
                if request_route.verb == "watch" and _response_view(request).protobuf:
                    raise not_acceptable("application/json;stream=watch")
                return await self._views.serve(call)
            if request_route.subresource:
                if (
                    self._views is not None
                    and (request_route.group, request_route.resource, request_route.subresource) in self._connected
                ):
                    return await self._views.serve(call)
                return await self.subresources.serve(self._verbs, call)
            return await self._verbs.serve(call)
        except ApiError as error:
            if not call.warnings:
                raise
            rejected = responses.error(error)
            responses.add_warnings(rejected, call.warnings)
            return rejected


class Audit(Protocol):
    """The audit recorder."""

    def save_attributes(self, request: web.BaseRequest, attributes: Attributes) -> None:
        """Save the request's attributes before authentication."""

    async def begin(self, request: web.BaseRequest, attributes: Attributes, *, long_running: bool) -> None:
        """Start auditing an authenticated request. Raises InternalError if a mandatory event cannot be stored."""

    async def authorized_write(self, request: web.BaseRequest, user: UserInfo) -> None:
        """Prepare the record of a write request whose body is about to be read."""

    def impersonated(self, request: web.BaseRequest, impersonation: Impersonation) -> None: ...

    def decided(self, request: web.BaseRequest, decision: Decision) -> None: ...

    def failed(self, request: web.BaseRequest, error: Exception) -> None: ...

    def annotations(self, request: web.BaseRequest) -> dict[str, str]:
        """Return the mapping to which admission adds audit annotations."""


class Pages(Protocol):
    async def serve(self, request: web.BaseRequest, request_route: Route, user: UserInfo) -> web.StreamResponse: ...


class Reviews(Protocol):
    async def serve(self, request: web.BaseRequest, request_route: Route, user: UserInfo) -> web.StreamResponse | None:
        """Serve a virtual (unstored) resource, or return None for any other resource."""


def _send_continue(request: web.BaseRequest) -> None:
    """Send 100 Continue if the client is waiting for it. A rejected request gets its error instead."""
    if request.headers.get("Expect", "").lower() == "100-continue" and request.transport is not None:
        request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")


def _response_view(request: web.BaseRequest) -> View:
    try:
        return negotiate(request.headers.get("Accept", "")) if request.rel_url.path.startswith("/api") else View()
    except ApiError:
        return View()  # the NotAcceptable error itself is sent as JSON
