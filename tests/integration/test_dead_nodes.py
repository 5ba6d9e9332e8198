"""
Node changes that `provision` makes through the API: removing a dead host's Pods from service, and tainting masters.
"""

import asyncio
import itertools
from collections.abc import Iterator

import pytest

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.testing import ControlPlane, control_plane
from inventory import topology
from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.operations import drain
from provisioner.operations.node_reports import still_reporting
from provisioner.operations.node_taints import taint_actions, taint_step
from provisioner.phases.settings.node_metadata import node_change
from tests.waiting import until

LABELS = {"app": "web"}
POD = {"metadata": {"labels": LABELS}, "spec": {"containers": [{"name": "web", "image": "hanse.local/web:1"}]}}
MASTER = frozenset({Role.CONTROL_PLANE, Role.ETCD, Role.NODE})


@pytest.fixture(scope="module")
def small() -> Iterator[ControlPlane]:
    with control_plane(hollow_nodes=2) as running:
        yield running


async def test_pods_of_a_dead_host_leave_service_and_are_replaced(small: ControlPlane) -> None:
    async with ApiClient.from_kubeconfig(str(small.kubeconfig)) as client:

        async def nodes() -> list[str]:
            """Return the nodes of the Pods that are Service endpoints."""
            pods = (await client.list(resources.PODS, namespace="default"))["items"]
            ready = [pod for pod in pods if pod["status"].get("phase") == "Running"]
            return sorted(pod["spec"]["nodeName"] for pod in ready if not pod["metadata"].get("deletionTimestamp"))

        async def spread() -> bool:
            node_names = await nodes()
            return (len(node_names), len(set(node_names))) == (4, 2)

        spec = {"replicas": 4, "selector": {"matchLabels": LABELS}, "template": POD}
        await client.create(resources.DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": spec}, namespace="default")
        await until(spread)
        dead, alive = sorted(set(await nodes()))
        assert await drain.has_active_pods(client, dead)

        await drain.cordon(client, dead)
        await drain.force_delete_pods(client, dead)

        assert not await drain.has_active_pods(client, dead)
        assert dead not in await nodes()

        async def replaced() -> bool:
            return await nodes() == [alive] * 4

        await until(replaced)
        await drain.cordon(client, dead, unschedulable=False)


async def test_masters_are_tainted_while_a_worker_exists(small: ControlPlane) -> None:
    async with ApiClient.from_kubeconfig(str(small.kubeconfig)) as client:
        master, worker = [node["metadata"]["name"] for node in (await client.list(resources.NODES))["items"]]
        await client.patch(resources.NODES, master, {"spec": {"taints": [{"key": "mine", "effect": "NoSchedule"}]}})
        hosts = (HostSpec(name=master, address="", roles=MASTER), HostSpec(name=worker, address="", roles={Role.NODE}))
        both = ClusterSpec(name="c", hosts=topology.with_taints(hosts))
        alone = topology.with_changes(both, [worker], {})

        async def taints() -> list[str]:
            return [taint["key"] for taint in (await client.get(resources.NODES, master))["spec"].get("taints") or ()]

        async def change(before: ClusterSpec, after: ClusterSpec) -> None:
            for action in taint_actions(before, after):
                step = taint_step(client, action)
                for _ in range(2):  # an interrupted run repeats the step
                    await step.do()
                    assert await step.done()

        await change(alone, both)
        assert await taints() == ["mine", "node-role.kubernetes.io/control-plane"]
        await change(both, alone)
        assert await taints() == ["mine"]
        assert taint_actions(both, both) == ()

        async def reconcile(spec: ClusterSpec) -> list[str]:
            patch = node_change(await client.get(resources.NODES, master), spec.hosts[0]).patch or {}
            patch.get("metadata", {}).pop("resourceVersion", None)  # the kubelet also writes the Node
            await client.patch(resources.NODES, master, patch)
            return await taints()

        assert await reconcile(alone) == ["mine"]
        assert await reconcile(both) == ["mine", "node-role.kubernetes.io/control-plane"], "the worker stayed"
        await client.patch(resources.NODES, master, {"spec": {"taints": None}})
        assert await reconcile(both) == [], "an operator may remove the taint"


async def test_live_kubelet_is_distinguished_from_a_stale_ready_node(small: ControlPlane) -> None:
    """Both Nodes are Ready, but the second has no kubelet and has not timed out yet."""
    condition = {"type": "Ready", "status": "True"}

    async def renew(client: ApiClient) -> None:
        for number in itertools.count():
            change = {"spec": {"renewTime": f"2026-01-02T03:04:05.{number:06}Z"}}
            await client.patch(resources.LEASES, "alive", change, namespace="kube-node-lease")
            await asyncio.sleep(0.05)

    async with ApiClient.from_kubeconfig(str(small.kubeconfig)) as client:
        for name in ("alive", "dead"):
            await client.create(resources.NODES, {"metadata": {"name": name}})
            await client.patch(resources.NODES, name, {"status": {"conditions": [condition]}}, subresource="status")
            await client.create(resources.LEASES, {"metadata": {"name": name}}, namespace="kube-node-lease")
        renewing = asyncio.create_task(renew(client))
        try:
            assert await still_reporting(client, ["alive", "dead"], max_wait=3) == {"alive"}
        finally:
            renewing.cancel()
            for name in ("alive", "dead"):
                await client.delete(resources.NODES, name)
