"""Runs a placement controller against a federation API server, with members that exist only as Cluster objects."""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import pytest

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import NotFound
from federation.api.refs import Ref, outliving_key, placement_key, placement_resource
from federation.api.resources import (
    CLUSTER_OVERRIDE_POLICIES,
    CLUSTER_PLACEMENTS,
    CLUSTER_PROPAGATION_POLICIES,
    CLUSTERS,
    KIND_RULES,
    OVERRIDE_POLICIES,
    PLACEMENTS,
    PROPAGATION_POLICIES,
    SCALING_SCHEDULES,
)
from federation.caches.kind_rule_index import KindRuleIndex
from federation.caches.policy_index import PolicyInformers
from federation.caches.templates import Templates
from federation.controllers.end_namespaces import NamespaceDeletionController
from federation.controllers.expire_jobs import JobTtlController
from federation.controllers.keep_remedies import ClusterRemedyController
from federation.controllers.placement.controller import PlacementController, PlacerSources
from federation.controllers.scale_on_schedule import ScalingScheduleController
from federation.controllers.status.controller import StatusController
from federation.controllers.status.kind_rules import KindRuleStatuses
from tests.federations.simulated.stack import Stack
from tests.waiting import until, until_equal

APIS = [
    {"groupVersion": "v1", "kinds": ["ConfigMap", "Namespace", "ResourceQuota", "Secret", "Service", "ServiceAccount"]},
    {"groupVersion": "apps/v1", "kinds": ["DaemonSet", "Deployment", "StatefulSet"]},
    {"groupVersion": "batch/v1", "kinds": ["Job"]},
    {"groupVersion": "apiextensions.k8s.io/v1", "kinds": ["CustomResourceDefinition"]},
    {"groupVersion": "autoscaling/v2", "kinds": ["HorizontalPodAutoscaler"]},
    {"groupVersion": "rbac.authorization.k8s.io/v1", "kinds": ["ClusterRole"]},
    {"groupVersion": "scheduling.k8s.io/v1", "kinds": ["PriorityClass"]},
]


def cluster(name: str, **labels: str) -> Object:
    address = {"clientCIDR": "0.0.0.0/0", "serverAddress": "127.0.0.1:1"}
    return {
        "apiVersion": "federation/v1beta1",
        "kind": "Cluster",
        "metadata": {"name": name, "labels": labels},
        "spec": {"serverAddressByClientCIDRs": [address]},
    }


def deployment(name: str, replicas: int = 3, namespace: str = "default", **pod: Any) -> Object:
    labels = {"app": name}
    spec = {"containers": [{"name": "c", "image": "img"}], **pod}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    }


def config_map(name: str, namespace: str = "default", **metadata: Any) -> Object:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": namespace, **metadata}}


def namespace(name: str) -> Object:
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}


def policy(name: str, kind: str, api_version: str, placement: Object, **spec: Any) -> Object:
    selector = {"apiVersion": api_version, "kind": kind, **spec.pop("select", {})}
    return {
        "apiVersion": "federation.hanse.io/v1beta1",
        "kind": "PropagationPolicy",
        "metadata": {"name": name, "namespace": spec.pop("namespace", "default")},
        "spec": {"resourceSelectors": [selector], "placement": placement, **spec},
    }


def only(*names: str) -> Object:
    return {"clusterAffinity": {"clusterNames": list(names)}}


def deployment_ref(name: str, namespace: str = "default") -> Ref:
    return Ref("apps", "Deployment", namespace, name)


def config_map_ref(name: str, namespace: str = "default") -> Ref:
    return Ref("", "ConfigMap", namespace, name)


def parts(placement: Object, part: str = "clusters") -> dict[str, Any]:
    """Return the replicas by cluster, or the reasons for tombstones."""
    found = placement["spec"].get(part) or ()
    if part == "tombstones":
        return {one["cluster"]: one["why"] for one in found}
    return {one["name"]: one.get("replicas") for one in found}


@dataclass
class Federation:
    """The test driver for a federation."""

    client: ApiClient
    isolated: bool = False
    placer: PlacementController | None = None
    templates: Templates | None = None
    _clusters: Informer | None = None
    _tasks: list[asyncio.Task[None]] = field(default_factory=list)

    async def start(self) -> None:
        """Start the placement controller with empty state."""
        informers = {
            name: Informer(self.client, resource)
            for name, resource in {
                "placements": PLACEMENTS,
                "cluster_placements": CLUSTER_PLACEMENTS,
                "clusters": CLUSTERS,
                "propagation": PROPAGATION_POLICIES,
                "cluster_propagation": CLUSTER_PROPAGATION_POLICIES,
                "overrides": OVERRIDE_POLICIES,
                "cluster_overrides": CLUSTER_OVERRIDE_POLICIES,
                "rules": KIND_RULES,
            }.items()
        }
        policies = PolicyInformers(*[informers[name] for name in list(informers)[3:7]])
        rules = KindRuleIndex(informers["rules"])
        self.templates, self._clusters = Templates(self.client), informers["clusters"]
        sources = PlacerSources(
            self.templates,
            informers["placements"],
            informers["cluster_placements"],
            informers["clusters"],
            policies,
            rules,
        )
        self.placer = PlacementController(self.client, sources, isolated=lambda: self.isolated)
        namespaces = Informer(self.client, resources.NAMESPACES)
        schedules = Informer(self.client, SCALING_SCHEDULES)
        ending = NamespaceDeletionController(self.client, namespaces)
        statuses = StatusController(
            self.client,
            self.templates,
            informers["placements"],
            informers["cluster_placements"],
            informers["clusters"],
            rules,
        )
        expiring = JobTtlController(self.client, self.templates, statuses.template)
        statuses.listen(expiring.changed)
        runs = [
            self.templates.run(),
            namespaces.run(),
            ending.run(),
            *(informer.run() for informer in informers.values()),
            self.placer.run(),
            schedules.run(),
            ScalingScheduleController(self.client, self.templates, schedules).run(),
            statuses.run(),
            expiring.run(),
            KindRuleStatuses(self.client, informers["rules"], rules).run(),
            ClusterRemedyController(self.client, informers["clusters"], isolated=lambda: self.isolated).run(),
        ]
        self._tasks = [asyncio.create_task(run) for run in runs]

    async def stop(self) -> None:
        """Stop the placement controller as if it were killed."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tasks = []

    async def join(self, name: str, phase: str = "Ready", apis: list[Object] | None = None, **labels: str) -> None:
        await self.client.create(CLUSTERS, cluster(name, **labels))
        await self.set_status(name, phase=phase, apis=APIS if apis is None else apis)

    async def set_status(self, name: str, **status: Any) -> None:
        await self.patch_cluster(name, {"status": status}, subresource="status")

    async def patch_cluster(self, name: str, patch: Object, subresource: str = "") -> None:
        """Patch a Cluster and wait until the controller sees it. Watches of different kinds have no common order."""
        patched = await self.client.patch(CLUSTERS, name, patch, subresource=subresource)
        if self._tasks and (clusters := self._clusters) is not None:
            version = int(patched["metadata"]["resourceVersion"])
            await until(lambda: int(clusters.last_version or 0) >= version, f"the controller sees the change of {name}")

    async def lose(self, name: str, since: str) -> None:
        offline = {"type": "Offline", "status": "True", "lastTransitionTime": since}
        await self.set_status(name, phase="Unreachable", conditions=[offline])

    async def placement(self, ref: Ref) -> Object | None:
        key = placement_key(ref)
        try:
            return await self.client.get(placement_resource(ref), key.name, namespace=key.namespace)
        except NotFound:
            return None

    async def outliving(self, ref: Ref) -> Object | None:
        try:
            return await self.client.get(CLUSTER_PLACEMENTS, outliving_key(ref).name)
        except NotFound:
            return None

    async def placed(self, ref: Ref, right: Callable[[Object], bool] = lambda _: True) -> Object:
        """Wait until the Placement satisfies the predicate, and return it."""

        async def check() -> Object:
            placement = await self.placement(ref)
            assert placement is not None, "it has no Placement"
            assert right(placement), placement["spec"]
            return placement

        return await until(check, f"{ref} to be placed as expected", ignore=(AssertionError,))

    async def gone(self, ref: Ref) -> None:
        await until_equal(lambda: self.placement(ref), None)

    async def report(self, ref: Ref, entries: Mapping[str, Object]) -> None:
        """Report member statuses as member syncs do, once the Placement exists."""
        status = (await self.placed(ref)).get("status") or {}
        clusters = {entry["name"]: entry for entry in status.get("clusters") or ()}
        for name, entry in entries.items():
            clusters[name] = {"name": name, **entry}
        key = placement_key(ref)
        await self.client.patch(
            placement_resource(ref),
            key.name,
            {"status": {"clusters": list(clusters.values())}},
            namespace=key.namespace,
            subresource="status",
        )

    async def version(self) -> int:
        """Return the store's resource version."""
        return int((await self.client.list(CLUSTERS, limit=1))["metadata"]["resourceVersion"])

    async def create(self, resource: Resource, *objects: Object) -> None:
        """Create objects. Policies are indexed on return, so that later objects use them from the start."""
        for obj in objects:
            await self.client.create(resource, obj)
        if resource in (PROPAGATION_POLICIES, CLUSTER_PROPAGATION_POLICIES) and self._tasks:
            names = ["/".join(filter(None, key_of(obj))) for obj in objects]
            await until(lambda: all(map(self.placer.index.get, names)), "the policies to be indexed")


@pytest.fixture
async def federation(stack: Stack) -> AsyncIterator[Federation]:
    """Yield an empty federation whose controllers have not been started."""
    async with ApiClient(stack.config, connections=0) as client:
        driver = Federation(client)
        yield driver
        await driver.stop()
