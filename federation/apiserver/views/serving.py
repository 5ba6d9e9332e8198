"""
Serves Pods, Nodes, Events, Endpoints and EndpointSlices at the federation API as live views of the members.

The federation's RBAC controls access. Members are queried with the federation's own credentials.
Decision record: federation/decisions/0002-live-views-of-member-resources.md
"""

import asyncio
import contextlib
import random
from collections.abc import Callable, Collection, Coroutine, Mapping, Sequence
from dataclasses import replace
from typing import Any

import orjson
from aiohttp import web

from cluster.api import resources
from cluster.apiserver import responses
from cluster.apiserver.call import Call
from cluster.apiserver.limits.watch_budgets import WatchBudgets
from cluster.apiserver.metrics_api import kinds as metrics
from cluster.apiserver.metrics_api.scraper import Kubelets
from cluster.apiserver.negotiation import TABLE, WATCHED, View, not_acceptable
from cluster.apiserver.reads import list_options
from cluster.apiserver.reads.watch import MAX_SECONDS, MIN_SECONDS
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.requests import Attributes, Authorizer
from cluster.apiserver.verbs import Verbs
from cluster.machinery.go_compat.url_query import Query
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import (
    ApiError,
    BadRequest,
    Conflict,
    Gone,
    MethodNotAllowed,
    NotFound,
    ServiceUnavailable,
    not_found,
    qualified,
)
from federation.api.kinds import GROUP, SYSTEM_NAMESPACE
from federation.api.resources import placement_name
from federation.apiserver.member_proxy import proxy_to_member
from federation.apiserver.prometheus.pages import MemberPrometheus
from federation.apiserver.tunnels import Tunnels
from federation.apiserver.views import cluster_label, versions
from federation.apiserver.views.lists import ListRequest, listed
from federation.apiserver.views.member_request import (
    UnansweredError,
    accept,
    get_from_member,
    is_not_ready,
    response_timeout,
)
from federation.apiserver.views.pod_writes import PodWrites, is_pod_write
from federation.apiserver.views.streams import TunnelShares, forward_stream
from federation.apiserver.views.view_request import CLUSTER_LABEL, CLUSTER_PARAMETER, ViewRequest, parse_view_request
from federation.apiserver.views.watches import MergedWatch
from federation.membership.agents import is_pull
from federation.membership.member_clients import Member, MemberClients, MemberError, secret_name
from federation.placement.tenancy.allowed_clusters import allowed_clusters, may_use

VIEWS = frozenset(
    {
        ("", "pods"),
        ("", "nodes"),
        ("", "events"),
        ("", "endpoints"),
        ("events.k8s.io", "events"),
        ("discovery.k8s.io", "endpointslices"),
    }
)
READS = frozenset({"get", "list", "watch"})
CONNECTED = ("federation", "clusters")
CONNECTIONS = frozenset({(*CONNECTED, "tunnel"), (*CONNECTED, "proxy")})
_CLUSTERS = ("federation", "v1beta1", "clusters")
_CLUSTER_COLUMN = ((cluster_label.COLUMN, CLUSTER_LABEL),)
_STREAMS = frozenset({"log", "exec", "attach", "portforward", "proxy"})


class MemberViews:
    """Implements `cluster.apiserver.profile.Views`."""

    def __init__(
        self, registry: Registry, authorizer: Authorizer, kubelets: Kubelets, verbs: Verbs, *, ready_timeout: float
    ) -> None:
        """`kubelets` is unused, because a federation has none. `ready_timeout` limits the wait for a Ready member."""
        self._ready_timeout = ready_timeout
        self._budgets = WatchBudgets()
        self._shares = TunnelShares()
        self._registry = registry
        self._authorizer = authorizer
        self._clients = MemberClients("federation-apiserver")
        self._tunnels = Tunnels(self._cluster, self._on_clusters)
        self._stopped = asyncio.Event()
        self._pod_writes = PodWrites(registry, registry, verbs, self._members)
        self.pages = MemberPrometheus(lambda warnings: self._members(self._names(), warnings), self._is_lost)

    async def serve(self, call: Call) -> web.StreamResponse:
        route = call.route
        if (route.group, route.resource) == CONNECTED:
            return await self._connect(call)
        if route.subresource in _STREAMS and route.name:
            request = await self._view_request(call)
            member, _ = await self._find(call, request)
            async with self._shares.used(route.namespace, [member]):
                return await forward_stream(call, member, request.name)
        if is_pod_write(call):
            request = await self._view_request(call)
            reachable = tuple(name for name in request.clusters if not self._is_lost(name))
            return await self._pod_writes.serve(call, replace(request, clusters=reachable))
        if route.verb not in call.kind.resource.verbs & READS or (route.subresource and route.subresource != "status"):
            raise _read_only(call)
        request = await self._view_request(call)
        if route.verb == "get":
            return await self._get(call, request)
        if route.verb == "list":
            return await self._list(call, request)
        async with contextlib.AsyncExitStack() as held:
            held.enter_context(self._budgets.watching(call.user))
            return await self._watch(call, request, held)

    async def _view_request(self, call: Call) -> ViewRequest:
        """
        Parse the request, and leave out the clusters that its namespace does not allow.

        A namespace of the same name there may belong to someone else, so only users with the permission in all
        namespaces see it.
        """
        route = call.route
        request = parse_view_request(route, self._names())
        namespace = self._registry.get(resources.NAMESPACES, "", route.namespace) if route.namespace else None
        try:
            allowed = allowed_clusters(namespace)
        except ValueError as error:
            raise ServiceUnavailable(f"namespace {route.namespace}: {error}") from None
        if allowed is None:
            return request
        verb = "create" if route.subresource in _STREAMS - {"log", "proxy"} else route.verb
        everywhere = Attributes(call.user, verb, route.group, route.version, route.resource, route.subresource)
        if (await self._authorizer.authorize(everywhere)).allowed:
            return request
        inside = {cluster["metadata"]["name"] for cluster in self._clusters() if may_use(namespace, cluster)}
        return replace(request, clusters=tuple(name for name in request.clusters if name in inside))

    async def run(self) -> None:
        """Do nothing. Members are queried on demand."""

    async def close(self) -> None:
        """End all watches and close the connections to members."""
        self._stopped.set()
        await self._tunnels.close()
        await self._clients.close()

    async def _connect(self, call: Call) -> web.StreamResponse:
        """Serve `clusters/tunnel` and `clusters/proxy`."""
        if call.route.subresource == "tunnel":
            return await self._tunnels.serve(call)
        name = call.route.name
        cluster = self._cluster(name)
        if cluster is None:
            raise not_found(*CONNECTED, name)
        try:
            member = self._member(cluster)
        except MemberError as error:
            raise ServiceUnavailable(str(error)) from error
        return await proxy_to_member(call, member, self._authorizer)

    # Members.

    def _cluster(self, name: str) -> Object | None:
        kind = self._registry.find(*_CLUSTERS)
        return self._registry.get(kind.resource, "", name) if kind is not None else None

    def _on_clusters(self, call: Callable[[], None]) -> Callable[[], None]:
        kind = self._registry.find(*_CLUSTERS)
        assert kind is not None  # noqa: S101 - the federation profile always serves Clusters
        return kind.cache.subscribe(lambda *_: call(), lambda *_: call())

    def _clusters(self) -> Sequence[Object]:
        kind = self._registry.find(*_CLUSTERS)
        return self._registry.list(kind.resource) if kind is not None else ()

    def _is_lost(self, name: str) -> bool:
        return is_not_ready(self._cluster(name) or {})

    def _timeout_for(self, name: str) -> float:
        return response_timeout(self._cluster(name) or {}, self._ready_timeout)

    def _names(self) -> frozenset[str]:
        return frozenset(cluster["metadata"]["name"] for cluster in self._clusters())

    async def _members(self, names: Collection[str], warnings: list[str]) -> list[Member]:
        """Return the usable members, and add a warning for each of the others."""
        clusters = {cluster["metadata"]["name"]: cluster for cluster in self._clusters()}
        await self._clients.close_unused(clusters.keys())
        members = []
        for name in sorted(set(names) & clusters.keys()):
            try:
                members.append(self._member(clusters[name]))
            except MemberError as error:
                warnings.append(str(UnansweredError(name, str(error))))
        return members

    def _member(self, cluster: Object) -> Member:
        """Return a member's client. Raises MemberError."""
        if is_pull(cluster):
            return self._tunnels.member(cluster)
        wanted = secret_name(cluster)
        secret = self._registry.get(resources.SECRETS, SYSTEM_NAMESPACE, wanted) if wanted else None
        return self._clients.member(cluster, secret)

    # Single objects.

    async def _get(self, call: Call, request: ViewRequest) -> web.Response:
        view = call.view()
        member, obj = await self._find(call, request)
        name = request.shown_name if request.shown_name != request.name else ""
        if _is_metrics(call):
            obj = cluster_label.mark(obj, member.name, name)
            obj = metrics.table([obj], {}, view.version, _CLUSTER_COLUMN) if view.shape == TABLE else obj
        elif view.shape == TABLE:
            columns = cluster_label.Columns()
            obj["rows"] = columns.take(obj, member.name, cluster_label.column_names(obj), name)
            obj["columnDefinitions"] = columns.definitions
        else:
            cluster_label.mark(obj, member.name, name)
        response = responses.json(obj)
        responses.add_warnings(response, call.warnings)
        return response

    async def _find(self, call: Call, request: ViewRequest) -> tuple[Member, Object]:
        """
        Return the member that has the object, and the object in the requested form.

        Raises NotFound, Conflict if several members have that name, or ServiceUnavailable if it was not found and some
        members did not respond.
        """
        resource, route = call.kind.resource, call.route
        members = await self._members(request.clusters, call.warnings)
        streams = route.subresource in _STREAMS
        form = "application/json" if streams or _is_metrics(call) else accept(call.view(), many=False)
        params = {} if streams else _forwarded_params(route.query)
        path = resource.path(route.namespace, request.name, "" if streams else route.subresource)

        failures: list[str] = []

        async def one(member: Member) -> Object | None:
            try:
                return await get_from_member(member, path, params, form, self._timeout_for(member.name))
            except NotFound:
                return None
            except UnansweredError as error:
                failures.append(str(error))
            except ApiError as error:
                failures.append(str(UnansweredError(member.name, error.message)))
            return None

        results = await asyncio.gather(*(one(member) for member in members))
        call.warnings += failures
        matching = [
            (member, response) for member, response in zip(members, results, strict=True) if response is not None
        ]
        description = f'{qualified(resource.group, resource.plural)} "{request.name}"'
        if len(matching) > 1:
            listed_names = ", ".join(member.name for member, _ in matching)
            raise Conflict(
                f"{description} is in several clusters: {listed_names}; "
                f"specify one, as in {matching[0][0].name}:{request.name}"
            )
        if matching:
            return matching[0]
        if failures:
            raise ServiceUnavailable(f"{description} was not found in any reachable cluster; {'; '.join(failures)}")
        raise not_found(resource.group, resource.plural, request.name)

    # Lists and watches.

    def _list_request(self, call: Call, request: ViewRequest) -> ListRequest:
        params = _forwarded_params(call.route.query)
        if request.label_selector:
            params["labelSelector"] = request.label_selector
        fields = request.field_selector
        if request.name:  # /api/v1/watch/…/NAME
            fields = ",".join([part for part in (fields, f"metadata.name={request.name}") if part])
        if fields:
            params["fieldSelector"] = fields
        view = View() if _is_metrics(call) else call.view()
        resource = call.kind.resource
        return ListRequest(resource, resource.path(call.route.namespace), params, view, self._timeout_for)

    async def _list(self, call: Call, request: ViewRequest) -> web.Response:
        wanted = self._list_request(call, request)
        options = list_options.parse(replace(call.route, query=_numeric(call.route.query)))
        if options.match == list_options.EXACT:
            raise BadRequest("resourceVersionMatch Exact is not supported across clusters")
        members = await self._members(request.clusters, call.warnings)
        token = call.route.query.get("continue", "")
        pieces = await listed(wanted, members, options.limit, token, call.warnings, self._local_events(call, wanted))
        if _is_metrics(call) and (view := call.view()).shape == TABLE:
            merged_list = orjson.loads(b"".join(pieces))
            pieces = [
                orjson.dumps(
                    metrics.table(merged_list["items"], merged_list["metadata"], view.version, _CLUSTER_COLUMN)
                )
            ]
        response = responses.pieces(pieces, always_join=call.view().yaml)
        responses.add_warnings(response, call.warnings)
        return response

    def _local_events(self, call: Call, wanted: ListRequest) -> Object | None:
        """Return the federation's own placement Events, if the request is for the Events of one object."""
        if call.kind.resource.plural != "events" or CLUSTER_PARAMETER in call.route.query:
            return None
        from federation.apiserver.views.placement_events import placement_events_for  # imported late; rarely needed

        fields = wanted.params.get("fieldSelector", "")
        return placement_events_for(call.kind.resource, call.route.namespace, fields, wanted.view, self._events_of)

    def _events_of(self, kind: str, key: Key) -> Sequence[Object]:
        from federation.api.records.application import state_of
        from federation.apiserver.views.placement_events import certificate_events
        from federation.controllers.status.events import events

        placements = self._placements(kind, key)
        derived = [event for each in placements for event in events(each, state_of(each, self._application))]
        served = self._registry.find(GROUP, "v1beta1", "managedcertificates")
        if served is not None and key.namespace:
            derived += certificate_events(self._registry.list(served.resource, key.namespace), kind, key)
        return derived

    def _application(self, key: Key) -> Object | None:
        served = self._registry.find(GROUP, "v1beta1", "protectedapplications")
        return self._registry.get(served.resource, *key) if served is not None else None

    def _placements(self, kind: str, key: Key) -> Sequence[Object]:
        """Return the Placements of objects with this kind, in any API group."""
        placements = self._registry.find(GROUP, "v1beta1", "placements" if key.namespace else "clusterplacements")
        if placements is None:
            return ()
        groups = {served.resource.group for served in self._registry.kinds if served.resource.kind == kind}
        names = sorted(placement_name(group, kind, key.name) for group in groups)
        candidates = [self._registry.get(placements.resource, key.namespace, name) for name in names]
        return [placement for placement in candidates if placement is not None]

    async def _watch(self, call: Call, request: ViewRequest, held: contextlib.AsyncExitStack) -> web.StreamResponse:
        wanted, query = self._list_request(call, request), call.route.query
        if wanted.view.yaml:
            raise not_acceptable(WATCHED)
        options = list_options.parse(replace(call.route, query=_numeric(query)))
        resource_version = query.get("resourceVersion", "")
        mark_initial_end = query.flag("sendInitialEvents")
        initial = mark_initial_end or resource_version in ("", "0")
        seen = {} if initial else versions.unpack(resource_version)
        members = await self._members(request.clusters, call.warnings)
        await held.enter_async_context(self._shares.used(call.route.namespace, members))
        response = web.StreamResponse(
            headers={"Content-Type": "application/json", "Cache-Control": "no-cache, private"}
        )
        responses.add_warnings(response, call.warnings)
        await response.prepare(call.http)
        merged = MergedWatch(wanted, options.allow_bookmarks, dict(seen or {}), response)
        if seen is None or not seen.keys() <= set(request.clusters):
            # The version is from another server, or from before a member left.
            await merged.error(Gone(f"too old resource version: {resource_version}"))
        else:
            seconds = options.timeout_seconds or random.uniform(MIN_SECONDS, MAX_SECONDS)  # noqa: S311
            await self._run(merged, merged.run(members, seconds, initial=initial, mark_initial_end=mark_initial_end))
        await response.write_eof()
        return response

    async def _run(self, merged: MergedWatch, running: Coroutine[None, None, None]) -> None:
        """Run a watch until it ends, the set of members changes or the server stops."""
        kind = self._registry.find(*_CLUSTERS)
        if kind is None:
            running.close()
            return
        before = self._names()
        changed = asyncio.Event()

        def check(*_: object) -> None:
            if self._names() != before:
                changed.set()

        stop = kind.cache.subscribe(check, check)
        async with contextlib.AsyncExitStack() as stack:
            stack.callback(stop)
            tasks = [asyncio.create_task(awaitable) for awaitable in (running, changed.wait(), self._stopped.wait())]
            stack.push_async_callback(_cancel_tasks, tasks)
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            if tasks[0].done():
                tasks[0].result()
        if changed.is_set():
            await merged.error(Gone("members of the federation have changed; list again"))


async def _cancel_tasks(tasks: Sequence["asyncio.Task[Any]"]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def _numeric(query: Query) -> Query:
    """Remove the packed multi-cluster tokens, which the standard list option checks would reject."""
    return query.changed(**{"continue": None, "resourceVersion": "0" if query.text("resourceVersion") else None})


def _forwarded_params(query: Mapping[str, str]) -> dict[str, str]:
    """Return the query parameters that are forwarded to members unchanged."""
    params = {key: query[key] for key in ("includeObject",) if key in query}
    return {**params, "resourceVersion": "0"} if query.get("resourceVersion") == "0" else params


def _is_metrics(call: Call) -> bool:
    """Return whether the request is for metrics, for which members do not render tables."""
    return call.route.group == metrics.GROUP


def _read_only(call: Call) -> MethodNotAllowed:
    resource_name = call.kind.resource.qualified
    return MethodNotAllowed(
        f"{resource_name} of the federation are a view of its member clusters and cannot be written here: "
        "change the Deployment, Service or other object that they come from, or use the member cluster directly"
    )
