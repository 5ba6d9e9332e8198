"""Every supported kind is propagated to real members, reports status, is restored there, and is deleted."""

import dataclasses
import math
from functools import partial
from typing import Any

import pytest

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, NAMESPACES, Resource, by_kind
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from federation.placement.secret_uses import NEEDED_IN
from tests.integration.federation.members import config_map, deployment
from tests.waiting import until_passes

SPACE = "shop"
POD = {"containers": [{"name": "c", "image": "registry.test/web:1"}]}
LABELS = {"app": "all"}
WORKLOAD = {"selector": {"matchLabels": LABELS}, "template": {"metadata": {"labels": LABELS}, "spec": POD}}
BACKEND = {"service": {"name": "service", "port": {"number": 80}}}
SCALED = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "scaled"}
KINDS: tuple[tuple[str, str, dict[str, Any]], ...] = (
    ("v1", "ConfigMap", {"data": {"a": "1"}}),
    ("v1", "Secret", {"stringData": {"a": "1"}}),
    ("v1", "ServiceAccount", {}),
    ("v1", "Service", {"spec": {"type": "NodePort", "selector": LABELS, "ports": [{"port": 80}]}}),
    ("v1", "ReplicationController", {"spec": {"replicas": 2, "selector": LABELS, "template": WORKLOAD["template"]}}),
    ("v1", "ResourceQuota", {"spec": {"hard": {"configmaps": "50"}}}),
    ("apps/v1", "Deployment", {"spec": {"replicas": 2, **WORKLOAD}}),
    ("apps/v1", "ReplicaSet", {"spec": {"replicas": 2, **WORKLOAD}}),
    ("apps/v1", "StatefulSet", {"spec": {"replicas": 2, "serviceName": "service", **WORKLOAD}}),
    ("apps/v1", "DaemonSet", {"spec": WORKLOAD}),
    (
        "batch/v1",
        "Job",
        {"spec": {"parallelism": 2, "completions": 2, "template": {"spec": {**POD, "restartPolicy": "Never"}}}},
    ),
    (
        "batch/v1",
        "CronJob",
        {
            "spec": {
                "schedule": "0 3 1 1 *",
                "jobTemplate": {"spec": {"template": {"spec": {**POD, "restartPolicy": "Never"}}}},
            }
        },
    ),
    ("networking.k8s.io/v1", "Ingress", {"spec": {"defaultBackend": BACKEND}}),
    (
        "autoscaling/v2",
        "HorizontalPodAutoscaler",
        {"spec": {"minReplicas": 2, "maxReplicas": 4, "scaleTargetRef": SCALED}},
    ),
    ("policy/v1", "PodDisruptionBudget", {"spec": {"minAvailable": 1, "selector": {"matchLabels": LABELS}}}),
)
STATUSES: dict[str, dict[str, Any]] = {
    "Deployment": {"replicas": 2, "readyReplicas": 2, "updatedReplicas": 2},
    "ReplicaSet": {"replicas": 2, "readyReplicas": 2},
    "ReplicationController": {"replicas": 2, "readyReplicas": 2},
    "StatefulSet": {"replicas": 2, "readyReplicas": 2},
    "DaemonSet": {"desiredNumberScheduled": 2, "numberReady": 2},
    "Job": {"active": 2},
}
"""The expected final statuses, with one node per member and hollow Pods that run forever."""


@dataclasses.dataclass(frozen=True, slots=True)
class Clients:
    federation: ApiClient
    members: dict[str, ApiClient]


@pytest.fixture
async def clients(stack) -> Clients:
    members = await stack.add_real_members("east", "west", hollow_nodes=1, hollow_job_seconds=math.inf)
    return Clients(stack.api, members)


def resource_of(api_version: str, kind: str) -> Resource:
    found = by_kind(api_version, kind)
    assert found is not None
    return found


async def names(client: ApiClient, resource: Resource, namespace: str) -> set[str]:
    return {one["metadata"]["name"] for one in (await client.list(resource, namespace=namespace))["items"]}


async def test_each_kind_is_propagated_restored_and_deleted_with_its_namespace(
    clients: Clients,
) -> None:
    federation, members = clients.federation, clients.members
    await federation.create(NAMESPACES, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": SPACE}})
    wanted: list[tuple[Resource, str]] = []
    for api_version, kind, body in KINDS:
        annotations = {NEEDED_IN: ",".join(members)} if kind == "Secret" else {}
        metadata = {"name": kind.lower(), "namespace": SPACE, "annotations": annotations}
        await federation.create(
            resource_of(api_version, kind), {"apiVersion": api_version, "kind": kind, "metadata": metadata, **body}
        )
        wanted.append((resource_of(api_version, kind), kind.lower()))

    async def everywhere(member: ApiClient) -> bool:
        missing = [name for resource, name in wanted if name not in await names(member, resource, SPACE)]
        assert not missing, missing
        return True

    for name, member in members.items():
        await until_passes(partial(everywhere, member), f"everything is in {name}")
    for resource, name in wanted:
        await until_passes(partial(_has_expected_status, federation, resource, name), f"the status of {name}")

    uids = {name: (await members["east"].get(one, name, namespace=SPACE))["metadata"]["uid"] for one, name in wanted}
    for resource, name in wanted:
        options = {"propagationPolicy": "Background"}
        await members["east"].delete(resource, name, namespace=SPACE, options=options)

    async def returned(resource: Resource, name: str) -> bool:
        found = await members["east"].get(resource, name, namespace=SPACE)
        return bool(found["metadata"]["uid"] != uids[name])

    for resource, name in wanted:
        await until_passes(partial(returned, resource, name), f"{name} is back")

    await federation.delete(NAMESPACES, SPACE)
    for name, client in {"the federation": federation, **members}.items():
        await until_passes(partial(_absent, client, NAMESPACES, SPACE), f"the namespace is gone from {name}")


async def _has_expected_status(federation: ApiClient, resource: Resource, name: str) -> bool:
    status = (await federation.get(resource, name, namespace=SPACE)).get("status") or {}
    expected = STATUSES.get(resource.kind, {})
    assert {field: status.get(field) for field in expected} == expected, status
    if resource.kind == "PodDisruptionBudget":
        assert status.get("expectedPods", 0) >= 2, status
    return True


async def _absent(client: ApiClient, resource: Resource, name: str, namespace: str = "") -> bool:
    try:
        await client.get(resource, name, namespace=namespace)
    except NotFound:
        return True
    return False


@pytest.mark.parametrize("orphan", [False, True, None])
async def test_deletion_propagation_policy_applies_in_members(clients: Clients, orphan: bool | None) -> None:
    name = f"orphan-{orphan}".lower()
    await clients.federation.create(DEPLOYMENTS, deployment(name))
    for one, member in clients.members.items():
        await until_passes(partial(member.get, DEPLOYMENTS, name, namespace="default"), f"it is in {one}")
    options = {} if orphan is None else {"orphanDependents": orphan}
    await clients.federation.delete(DEPLOYMENTS, name, namespace="default", options=options)
    await until_passes(partial(_absent, clients.federation, DEPLOYMENTS, name, "default"), "the template is gone")
    for one, member in clients.members.items():
        if not orphan:
            await until_passes(partial(_absent, member, DEPLOYMENTS, name, "default"), f"it is gone from {one}")
            continue

        async def let_go(member: ApiClient = member) -> bool:
            found: Object = await member.get(DEPLOYMENTS, name, namespace="default")
            return "federation.hanse.io/managed" not in (found["metadata"].get("labels") or {})

        await until_passes(let_go, f"it stays in {one} without an owner")


async def test_copy_is_restored_after_label_removal_or_deletion(clients: Clients) -> None:
    await clients.federation.create(CONFIG_MAPS, config_map("marked"))
    east = clients.members["east"]

    async def is_marked() -> bool:
        found = await east.get(CONFIG_MAPS, "marked", namespace="default")
        return (found["metadata"].get("labels") or {}).get("federation.hanse.io/managed") == "true"

    await until_passes(is_marked, "it is there")
    bare = {"metadata": {"labels": {"federation.hanse.io/managed": None}}}
    await east.patch(CONFIG_MAPS, "marked", bare, namespace="default", patch_type="merge")
    await until_passes(is_marked, "it is ours again")
    await east.delete(CONFIG_MAPS, "marked", namespace="default", options={"gracePeriodSeconds": 0})
    await until_passes(is_marked, "it is there again")


async def test_missing_or_invalid_credentials_are_rejected(stack) -> None:
    known = stack.config

    async def code(config: ClientConfig) -> int:
        async with ApiClient(config) as client:
            try:
                await client.list(CONFIG_MAPS, namespace="default")
            except ApiError as rejected:
                return rejected.http_code
            return 200

    assert await code(known) == 200
    assert await code(dataclasses.replace(known, token="wrong")) == 401
    assert await code(dataclasses.replace(known, token="")) in (401, 403)
    assert await code(dataclasses.replace(known, token="", username="admin", password="wrong")) == 401
