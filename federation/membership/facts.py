"""
Collects a member's facts for Cluster.status: version, APIs, nodes, zones and capacity.

Only `collect` does I/O. Quantities are summed over Ready, schedulable nodes. A member may have 100,000 Pods and one
event loop serves all members, so each page is counted and discarded before the next is requested.
"""

import asyncio
import datetime as dt
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, field
from typing import Any

import orjson

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.discovery import served_resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity, QuantityError
from federation.membership.unschedulable import Shortages

ZONE, REGION = "topology.kubernetes.io/zone", "topology.kubernetes.io/region"
PAGE = 500
_RUNNING = "status.phase!=Succeeded,status.phase!=Failed"


@dataclass(slots=True)
class Amounts:
    """Millicores, bytes, and Pods."""

    cpu: int = 0
    memory: int = 0
    pods: int = 0

    def add(self, cpu: int, memory: int, pods: int) -> None:
        self.cpu += cpu
        self.memory += memory
        self.pods += pods


@dataclass(slots=True)
class Nodes:
    """Running totals over the nodes counted so far."""

    total: int = 0
    ready: int = 0
    zones: set[str] = field(default_factory=set)
    regions: set[str] = field(default_factory=set)
    schedulable: set[str] = field(default_factory=set)
    """Names of the Ready, schedulable nodes."""
    allocatable: Amounts = field(default_factory=Amounts)

    def count(self, nodes: Iterable[Object]) -> None:
        for node in nodes:
            self.total += 1
            labels = node["metadata"].get("labels") or {}
            self.zones.add(labels.get(ZONE) or "")
            self.regions.add(labels.get(REGION) or "")
            if not _is_ready(node):
                continue
            self.ready += 1
            if not (node.get("spec") or {}).get("unschedulable"):
                self.schedulable.add(node["metadata"]["name"])
                allocatable = (node.get("status") or {}).get("allocatable") or {}
                self.allocatable.add(
                    _milli(allocatable.get("cpu")),
                    _integer(allocatable.get("memory")),
                    _integer(allocatable.get("pods")),
                )


@dataclass(slots=True)
class Pods:
    """Running totals of Pod requests, kept per node because the schedulable nodes may not be known yet."""

    by_node: dict[str, Amounts] = field(default_factory=dict)

    def count(self, pods: Iterable[Object]) -> None:
        for pod in pods:
            spec = pod.get("spec") or {}
            if not spec.get("nodeName"):
                continue
            known = self.by_node.setdefault(spec["nodeName"], Amounts())
            known.pods += 1
            # Init containers are ignored, on the assumption that they request no more.
            for container in spec.get("containers") or ():
                requests = (container.get("resources") or {}).get("requests") or {}
                known.add(_milli(requests.get("cpu")), _integer(requests.get("memory")), 0)

    def on(self, nodes: Iterable[str]) -> Amounts:
        found = Amounts()
        for name in nodes:
            if (one := self.by_node.get(name)) is not None:
                found.add(one.cpu, one.memory, one.pods)
        return found


async def collect(client: ApiClient) -> Object:
    """Return the facts as fields of Cluster.status. Raises ApiError."""
    nodes, pods, shortages = Nodes(), Pods(), Shortages(dt.datetime.now(dt.UTC))

    async def count_nodes() -> None:
        async for page in _pages(client, resources.NODES):
            nodes.count(page)

    async def count_pods() -> None:
        async for page in _pages(client, resources.PODS, field_selector=_RUNNING):
            pods.count(page)
            shortages.count(page)

    answered, (served, _missing), _, _ = await asyncio.gather(
        client.request("GET", "/version"), served_resources(client), count_nodes(), count_pods()
    )
    version: Object = orjson.loads(answered)
    found = facts_of(str(version.get("gitVersion") or ""), served, nodes, pods)
    return {**found, "shortages": shortages.entries()}


async def _pages(client: ApiClient, resource: Resource, *, field_selector: str = "") -> AsyncIterator[list[Object]]:
    continue_ = ""
    while True:
        page = await client.list(resource, limit=PAGE, continue_=continue_, field_selector=field_selector)
        yield page.get("items") or []
        continue_ = (page.get("metadata") or {}).get("continue") or ""
        if not continue_:
            return


def facts_of(version: str, served: Iterable[Resource], nodes: Nodes, pods: Pods) -> Object:
    kinds: dict[str, set[str]] = {}
    for resource in served:
        kinds.setdefault(resource.api_version, set()).add(resource.kind)
    requested = pods.on(nodes.schedulable)
    return {
        "kubernetesVersion": version,
        "zones": sorted(nodes.zones - {""}),
        "region": min(nodes.regions - {""}, default=""),
        "nodes": {"total": nodes.total, "ready": nodes.ready},
        "resources": {
            "allocatable": _as_quantities(nodes.allocatable),
            "requested": _as_quantities(requested),
            "pods": max(0, nodes.allocatable.pods - requested.pods),
        },
        "apis": [{"groupVersion": version, "kinds": sorted(kinds[version])} for version in sorted(kinds)],
    }


def _is_ready(node: Object) -> bool:
    conditions = (node.get("status") or {}).get("conditions") or ()
    return any(one["type"] == "Ready" and one["status"] == "True" for one in conditions)


def _as_quantities(amounts: Amounts) -> dict[str, str]:
    """Format the amounts as Kubernetes quantities."""
    cores, odd = divmod(amounts.cpu, 1000)
    return {"cpu": f"{amounts.cpu}m" if odd else str(cores), "memory": str(amounts.memory)}


def _milli(value: Any) -> int:
    """Parse millicores. An invalid quantity counts as 0."""
    return _parse_quantity(value).milli


def _integer(value: Any) -> int:
    """Parse bytes or a Pod count. An invalid quantity counts as 0."""
    return _parse_quantity(value).value


def _parse_quantity(value: Any) -> Quantity:
    try:
        return Quantity.parse(value) if value is not None else _NOTHING
    except QuantityError:
        return _NOTHING


_NOTHING = Quantity(0)
