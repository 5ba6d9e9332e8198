"""Serves `get` and `list` for NodeMetrics and PodMetrics."""

import datetime as dt
from collections.abc import Iterable, Mapping
from typing import Any, Protocol

from aiohttp import web

from cluster.api import resources
from cluster.apiserver import responses
from cluster.apiserver.call import Call
from cluster.apiserver.metrics_api import kinds
from cluster.apiserver.metrics_api.points import NodePoints, Usage
from cluster.apiserver.metrics_api.scraper import Kubelets, Scraper
from cluster.apiserver.negotiation import PARTIAL, TABLE
from cluster.apiserver.reads import selection
from cluster.apiserver.registry.registry import Registry
from cluster.clock import utc_now
from cluster.machinery.objects import Object
from cluster.machinery.quantity import canonical
from cluster.machinery.status_errors import method_not_allowed, not_found
from cluster.machinery.timestamps import format_time
from cluster.store.encoding import Entry

_VERBS = frozenset({"get", "list"})


class Source(Protocol):
    """Provides the resource usage by node; see `Scraper`."""

    points: dict[str, NodePoints]

    async def run(self) -> None: ...

    async def fresh(self) -> None: ...


class MetricsApi:
    """Implements `cluster.apiserver.profile.Views`."""

    pages = None

    def __init__(self, registry: Registry, kubelets: Kubelets) -> None:
        self._registry = registry
        self.source: Source = Scraper(kubelets, lambda: registry.list(resources.NODES))

    async def run(self) -> None:
        await self.source.run()

    async def close(self) -> None:
        """Do nothing: `run` is the only background activity."""

    async def serve(self, call: Call) -> web.StreamResponse:
        route, resource = call.route, call.kind.resource
        if route.verb not in _VERBS or route.subresource:
            raise method_not_allowed()
        view = call.view()
        of_pods = route.resource == "pods"
        measured = resources.PODS if of_pods else resources.NODES
        query = route.query
        matches = selection.build(measured, query.get("labelSelector", ""), query.get("fieldSelector", ""), route.name)
        await self.source.fresh()
        entries = self._pods(route.namespace) if of_pods else self._nodes()
        now = format_time(utc_now())
        head = {"kind": resource.kind, "apiVersion": resource.api_version}
        items = [{**head, **_metrics(entry, used, now)} for entry, used in entries if matches(entry)]
        if route.verb == "get" and not items:
            raise not_found(resource.group, resource.plural, route.name)
        if view.shape == TABLE:
            return responses.json(kinds.table(items, {}, view.version))
        if view.shape == PARTIAL:
            partial = {"kind": "PartialObjectMetadata", "apiVersion": f"meta.k8s.io/{view.version}"}
            items = [{**partial, "metadata": item["metadata"]} for item in items]
            head = {**partial, "kind": "PartialObjectMetadata"}
        if route.verb == "get":
            return responses.json(items[0])
        return responses.json({**head, "kind": f"{head['kind']}List", "metadata": {}, "items": items})

    def _nodes(self) -> Iterable[tuple[Entry, Object]]:
        cache = self._registry.kind(resources.NODES).cache
        for name, points in sorted(self.source.points.items()):
            if points.node is not None and (entry := cache.get("", name)) is not None:
                yield entry, {**_timestamp_and_window(points.node), "usage": _amounts(points.node)}

    def _pods(self, namespace: str) -> Iterable[tuple[Entry, Object]]:
        cache = self._registry.kind(resources.PODS).cache
        by_pod: dict[tuple[str, str], list[tuple[str, Mapping[str, Usage]]]] = {}
        for node, points in self.source.points.items():
            for pod, containers in points.pods.items():
                if not namespace or pod[0] == namespace:
                    by_pod.setdefault(pod, []).append((node, containers))
        for pod in sorted(by_pod):
            entry = cache.get(*pod)
            if entry is None:
                continue
            bound_to = selection.field_values(resources.PODS, entry).get("spec.nodeName")
            for node, containers in by_pod[pod]:
                if node == bound_to:  # ignore metrics from nodes that the Pod is not bound to
                    oldest = min(containers.values(), key=lambda used: used.at)
                    listed = [{"name": name, "usage": _amounts(used)} for name, used in sorted(containers.items())]
                    yield entry, {**_timestamp_and_window(oldest), "containers": listed}


def _metrics(entry: Entry, used: Object, now: str) -> Object:
    metadata: dict[str, Any] = {"name": entry.name}
    if entry.namespace:
        metadata["namespace"] = entry.namespace
    metadata["creationTimestamp"] = now
    if entry.labels:
        metadata["labels"] = dict(entry.labels)
    return {"metadata": metadata, **used}


def _timestamp_and_window(used: Usage) -> Object:
    at = dt.datetime.fromtimestamp(used.at, dt.UTC)
    return {"timestamp": format_time(at), "window": f"{used.window:.3f}".rstrip("0").rstrip(".") + "s"}


def _amounts(used: Usage) -> Object:
    memory = f"{used.memory >> 10}Ki" if used.memory % 1024 == 0 else str(used.memory)
    return {"cpu": canonical(f"{used.cpu}n"), "memory": canonical(memory)}
