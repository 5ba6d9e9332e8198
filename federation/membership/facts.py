"""
Collects a member's facts for Cluster.status: version, APIs, nodes, zones and capacity.

Quantities are summed over Ready, schedulable nodes. A member may have 100,000 Pods and one
event loop serves all members, so each page is counted and discarded before the next is requested.
"""

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncIterator, Iterable
from dataclasses import dataclass, field

import msgspec
import orjson

from cluster.api import resources
from cluster.api.node_pools import autoscaler_status
from cluster.api.node_pools.autoscaler_status import ScalablePool
from cluster.api.resources import Resource
from cluster.client.discovery import served_resources
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.data.distribution import is_upstream_version
from cluster.machinery.objects import Object, is_ready
from cluster.machinery.status_errors import Forbidden, NotFound
from cluster.machinery.timestamps import parse_time
from federation.api.node_groups import NodeSummary, amounts_of, node_groups
from federation.api.node_pools import PoolSizes, declared_pools
from federation.membership.unschedulable import Shortages
from federation.membership.versions import MEMBER, node_version, oldest_version

log = logging.getLogger(__name__)

ZONE, REGION = "topology.kubernetes.io/zone", "topology.kubernetes.io/region"
PAGE = 500
AUTOSCALER_SILENCE = 300.0
"""Seconds without a renewal of its Lease after which a node autoscaler's pools no longer count."""
_RUNNING = "status.phase!=Succeeded,status.phase!=Failed"


@dataclass(slots=True)
class Nodes:
    """Running totals over the nodes counted so far."""

    total: int = 0
    ready: int = 0
    cordoned: int = 0
    zones: set[str] = field(default_factory=set)
    regions: set[str] = field(default_factory=set)
    versions: set[str] = field(default_factory=set)
    schedulable: dict[str, NodeSummary] = field(default_factory=dict)
    """The Ready, schedulable nodes by name, without their requests."""

    def count(self, nodes: Iterable[Object]) -> None:
        for node in nodes:
            self.total += 1
            self.cordoned += bool((node.get("spec") or {}).get("unschedulable"))
            labels = node["metadata"].get("labels") or {}
            self.zones.add(labels.get(ZONE) or "")
            self.regions.add(labels.get(REGION) or "")
            self.versions.add(node_version(node))
            if not is_ready(node):
                continue
            self.ready += 1
            if not (node.get("spec") or {}).get("unschedulable"):
                allocatable = amounts_of((node.get("status") or {}).get("allocatable") or {})
                taints = (node.get("spec") or {}).get("taints") or ()
                self.schedulable[node["metadata"]["name"]] = NodeSummary(labels, taints, allocatable, {})


@dataclass(slots=True)
class Pods:
    """Running totals of Pod requests by node."""

    by_node: dict[str, Counter[str]] = field(default_factory=dict)

    def count(self, pods: Iterable[Object]) -> None:
        for pod in pods:
            spec = pod.get("spec") or {}
            if not spec.get("nodeName"):
                continue
            known = self.by_node.setdefault(spec["nodeName"], Counter())
            known["pods"] += 1
            # Init containers are ignored, on the assumption that they request no more.
            for container in spec.get("containers") or ():
                known.update(amounts_of((container.get("resources") or {}).get("requests") or {}))


async def collect(client: ApiClient, cluster: Object) -> Object:
    """Return the facts as fields of Cluster.status. Raises ApiError."""
    nodes, pods = Nodes(), Pods()

    async def count() -> Object:
        pools = PoolSizes([*await _autoscaled_pools(client), *declared_pools(cluster)], utc_now())
        async for page in _pages(client, resources.NODES):
            nodes.count(page)
            pools.count(page)
        shortages = Shortages(utc_now(), pools.awaited())
        async for page in _pages(client, resources.PODS, field_selector=_RUNNING):
            pods.count(page)
            shortages.count(page)
        return {"shortages": shortages.entries(), "nodePools": pools.entries()}

    answered, (served, _missing), counted = await asyncio.gather(
        client.request("GET", "/version"), served_resources(client), count()
    )
    version: Object = orjson.loads(answered)
    collected = facts_of(str(version.get("gitVersion") or ""), served, nodes, pods)
    if is_upstream_version(version):
        return collected | counted | {"upstream": True}
    return collected | counted | {MEMBER: await oldest_version(client, version, nodes.versions, cluster)}


async def _autoscaled_pools(client: ApiClient) -> list[ScalablePool]:
    """Return the pools of Hanse's node autoscaler, if it runs for this member."""
    name, namespace = autoscaler_status.NAME, autoscaler_status.NAMESPACE
    try:
        renewed = ((await client.get(resources.LEASES, name, namespace=namespace)).get("spec") or {}).get("renewTime")
        if not renewed or (utc_now() - parse_time(renewed)).total_seconds() > AUTOSCALER_SILENCE:
            return []
        data = (await client.get(resources.CONFIG_MAPS, name, namespace=namespace)).get("data") or {}
        return msgspec.json.decode(data.get(autoscaler_status.POOLS, "[]"), type=list[ScalablePool])
    except NotFound:
        return []
    except (Forbidden, msgspec.DecodeError) as error:
        log.warning("cannot read the pools in ConfigMap %s/%s of a member: %s", namespace, name, error)
        return []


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
    summaries = [node._replace(requested=pods.by_node.get(name, {})) for name, node in nodes.schedulable.items()]
    allocatable, requested = Counter[str](), Counter[str]()
    for summary in summaries:
        allocatable.update(summary.allocatable)
        requested.update(summary.requested)
    return {
        "kubernetesVersion": version,
        "zones": sorted(nodes.zones - {""}),
        "region": min(nodes.regions - {""}, default=""),
        "nodes": {"total": nodes.total, "ready": nodes.ready, "cordoned": nodes.cordoned},
        "resources": {
            "allocatable": _as_quantities(allocatable),
            "requested": _as_quantities(requested),
            "pods": max(0, allocatable["pods"] - requested["pods"]),
        },
        "nodeGroups": node_groups(summaries),
        "apis": [{"groupVersion": version, "kinds": sorted(kinds[version])} for version in sorted(kinds)],
    }


def _as_quantities(amounts: Counter[str]) -> dict[str, str]:
    """Format CPU and memory as Kubernetes quantities."""
    cores, odd = divmod(amounts["cpu"], 1000)
    return {"cpu": f"{amounts['cpu']}m" if odd else str(cores), "memory": str(amounts["memory"])}
