"""Pod eviction from lost Nodes, and disruption budgets, with the real controllers."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from cluster.api import resources
from cluster.controller_manager.nodes.node_lifecycle import readiness
from cluster.controller_manager.pods import condition
from cluster.machinery.objects import Object, is_ready
from cluster.machinery.status_errors import ServiceUnavailable
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.hollow_cluster import HollowCluster
from tests.fakes.memory_api import MemoryApi, MemoryClient

BUDGETS = resources.named("poddisruptionbudgets.policy")
OUT_OF_SERVICE = {"key": "node.kubernetes.io/out-of-service", "value": "nodeshutdown", "effect": "NoExecute"}
LIFECYCLE = "node-lifecycle-controller,taint-eviction-controller"


def pod(name: str, node: str = "node-1", **spec: Any) -> Object:
    containers = [{"name": "main", "image": "v1"}]
    metadata = {"name": name, "namespace": "default", "labels": {"app": "web"}}
    return {"metadata": metadata, "spec": {"nodeName": node, "containers": containers, **spec}}


async def taint(api: MemoryApi, node: str, *taints: Object) -> None:
    await api.patch(resources.NODES, "", node, {"spec": {"taints": list(taints)}})


def taints_of(api: MemoryApi, effect: str) -> dict[str, list[str]]:
    return {
        node["metadata"]["name"]: [t["key"] for t in node["spec"].get("taints") or () if t["effect"] == effect]
        for node in api.list(resources.NODES)
    }


@pytest.mark.parametrize(("seconds", "there"), [(30, True), (90, False)])
def test_taint_without_a_timestamp_evicts_after_toleration_seconds(seconds: int, there: bool) -> None:
    tolerated = [{"key": "maintenance", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 60}]

    async def play() -> bool:
        api = MemoryApi()
        await HollowCluster(api).start()
        async with managed(api, "taint-eviction-controller"):
            await api.create(resources.PODS, pod("patient", tolerations=tolerated))
            await settle(api)
            await taint(api, "node-1", {"key": "maintenance", "effect": "NoExecute"})
            await asyncio.sleep(seconds)
        return api.get(resources.PODS, "default", "patient") is not None

    assert virtual_time.run(play()) is there


def test_extending_a_toleration_does_not_delay_eviction() -> None:
    def tolerating(seconds: int) -> list[Object]:
        return [{"key": "maintenance", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}]

    async def play() -> bool:
        api = MemoryApi()
        await HollowCluster(api).start()
        async with managed(api, "taint-eviction-controller"):
            await taint(api, "node-1", {"key": "maintenance", "effect": "NoExecute"})
            await api.create(resources.PODS, pod("patient", tolerations=tolerating(60)))
            await asyncio.sleep(30)
            await api.patch(resources.PODS, "default", "patient", {"spec": {"tolerations": tolerating(6000)}})
            await asyncio.sleep(60)
        return api.get(resources.PODS, "default", "patient") is not None

    assert not virtual_time.run(play())


@pytest.mark.parametrize(("nodes", "alive", "emptied"), [(1, 0, False), (3, 0, False), (3, 2, True)])
def test_unresponsive_nodes_are_evicted_unless_all_are_unresponsive(nodes: int, alive: int, emptied: bool) -> None:
    """If no node responds, the control plane itself may be partitioned."""

    async def renew(api: MemoryApi) -> None:
        while True:
            for number in range(nodes - alive + 1, nodes + 1):
                beat = {"type": "Ready", "status": "True", "lastHeartbeatTime": virtual_time.stamp()}
                change = {"status": {"conditions": [beat]}}
                await api.patch(resources.NODES, "", f"node-{number}", change, "strategic", "status")
            await asyncio.sleep(10)

    async def play() -> tuple[list[str], bool]:
        api = MemoryApi()
        await HollowCluster(api, nodes=nodes).start()
        await asyncio.sleep(1)  # an informer treats a watch that opened at time 0 as closed
        async with managed(api, LIFECYCLE):
            await api.create(resources.PODS, pod("web"))
            beats = asyncio.ensure_future(renew(api))
            await asyncio.sleep(200)
            beats.cancel()
            web = api.get(resources.PODS, "default", "web")
            return taints_of(api, "NoExecute")["node-1"], web is not None and is_ready(web)

    taints, ready = virtual_time.run(play())

    assert taints == (["node.kubernetes.io/unreachable"] if emptied else [])
    assert not ready, "Services must not use a Pod on an unresponsive node"


def test_grace_period_pauses_while_leases_cannot_be_watched(monkeypatch: pytest.MonkeyPatch) -> None:
    watch, outage = MemoryClient.watch, range(20, 100)

    async def interrupted(client: MemoryClient, resource: resources.Resource, **options: Any) -> AsyncIterator[Any]:
        if resource is not resources.LEASES:
            async for event in watch(client, resource, **options):
                yield event
        elif (now := asyncio.get_running_loop().time()) < outage.stop:
            options["on_open"]()
            await asyncio.sleep(max(0, outage.start - now))
            raise ServiceUnavailable("the API server is down")
        else:
            options["on_open"]()
            await asyncio.Event().wait()

    async def play() -> list[str]:
        api, seen = MemoryApi(), []
        await HollowCluster(api, nodes=1).start()
        await asyncio.sleep(1)
        async with managed(api, LIFECYCLE):
            for seconds in (outage.stop + 10, 120):
                await asyncio.sleep(seconds)
                seen.append(readiness(api.list(resources.NODES)[0]))
        return seen

    monkeypatch.setattr(MemoryClient, "watch", interrupted)

    assert virtual_time.run(play()) == ["True", "Unknown"]


def test_pods_of_an_out_of_service_node_are_force_deleted() -> None:
    async def play() -> tuple[bool, bool]:
        api = MemoryApi()
        await HollowCluster(api, nodes=1, delay=1e6).start()  # an unresponsive kubelet
        async with managed(api, "pod-garbage-collector-controller"):
            await api.create(resources.PODS, pod("db"))
            dead = {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
            await api.patch(resources.NODES, "", "node-1", dead, "strategic", "status")
            await api.delete(resources.PODS, "default", "db")
            await asyncio.sleep(100)
            kept = api.get(resources.PODS, "default", "db") is not None
            await taint(api, "node-1", OUT_OF_SERVICE)
            await asyncio.sleep(100)
            return kept, api.get(resources.PODS, "default", "db") is not None

    assert virtual_time.run(play()) == (True, False)


def test_pod_of_a_deleted_node_gets_a_disruption_condition() -> None:
    async def play() -> Object:
        api = MemoryApi()
        held = pod("web", node="gone")
        held["metadata"]["finalizers"] = ["example.com/hold"]
        await api.create(resources.PODS, held)
        async with managed(api, "pod-garbage-collector-controller"):
            await asyncio.sleep(100)
        obj = api.get(resources.PODS, "default", "web")
        assert obj is not None
        return obj

    web = virtual_time.run(play())
    reported = condition(web, "DisruptionTarget")

    assert web["status"]["phase"] == "Failed"
    assert reported is not None
    assert (reported["status"], reported["reason"]) == ("True", "DeletionByPodGC")


def test_a_rollout_does_not_use_up_the_budget() -> None:
    """maxUnavailable refers to the Deployment's replicas, not to the sum of its ReplicaSets."""
    labels = {"app": "web"}

    async def play() -> Object:
        api = MemoryApi()
        await HollowCluster(api).start()
        template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "main", "image": "v1"}]}}
        spec = {"replicas": 10, "selector": {"matchLabels": labels}, "template": template}
        async with managed(api, "deployment-controller,replicaset-controller,disruption-controller"):
            await api.create(resources.DEPLOYMENTS, {"metadata": {"name": "web", "namespace": "default"}, "spec": spec})
            budget = {"maxUnavailable": 1, "selector": {"matchLabels": labels}}
            await api.create(BUDGETS, {"metadata": {"name": "web", "namespace": "default"}, "spec": budget})
            await settle(api)
            image = {"spec": {"template": {"spec": {"containers": [{"name": "main", "image": "v2"}]}}}}
            await api.patch(resources.DEPLOYMENTS, "default", "web", image, "strategic")
            await asyncio.sleep(0.15)  # mid-rollout
            assert len(api.list(resources.REPLICA_SETS)) == 2
            await settle(api)
        stored = api.get(BUDGETS, "default", "web")
        assert stored is not None
        return stored["status"]

    status = virtual_time.run(play())

    assert (status["expectedPods"], status["desiredHealthy"], status["disruptionsAllowed"]) == (10, 9, 1)


def test_stale_disruption_condition_is_reset() -> None:
    async def play() -> Object | None:
        api = MemoryApi()
        await HollowCluster(api).start()
        async with managed(api, "disruption-controller"):
            await api.create(resources.PODS, pod("web"))
            await settle(api)
            reported = {"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"}
            reported["lastTransitionTime"] = virtual_time.stamp()
            await api.patch(
                resources.PODS, "default", "web", {"status": {"conditions": [reported]}}, "strategic", "status"
            )
            await settle(api)
        return condition(api.get(resources.PODS, "default", "web") or {}, "DisruptionTarget")

    reported = virtual_time.run(play())

    assert reported is not None
    assert (reported["status"], reported.get("reason")) == ("False", None)


def test_eviction_that_did_not_happen_expires_two_minutes_after_it_was_allowed() -> None:
    async def play() -> None:
        api, metadata = MemoryApi(), {"name": "web", "namespace": "default"}
        await api.create(resources.PODS, {"metadata": metadata, "spec": {"containers": [{"name": "a", "image": "a"}]}})
        await api.create(BUDGETS, {"metadata": metadata, "spec": {"minAvailable": 0, "selector": {}}})
        status = {"status": {"disruptedPods": {"web": virtual_time.stamp()}}}
        await api.patch(BUDGETS, "default", "web", status, subresource="status")
        await asyncio.sleep(100)
        async with managed(api, "disruption-controller"):
            await asyncio.sleep(15)
            assert "disruptedPods" in api.get(BUDGETS, "default", "web")["status"]
            await asyncio.sleep(10)
        assert "disruptedPods" not in api.get(BUDGETS, "default", "web")["status"]
        assert [event["reason"] for event in api.list(resources.EVENTS)] == ["NotDeleted"]

    virtual_time.run(play())
