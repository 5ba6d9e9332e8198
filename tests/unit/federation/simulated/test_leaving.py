"""Real members leave: their workloads are kept unless a taint has evicted them, and Placements drop them."""

from typing import NamedTuple

import pytest

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, NAMESPACES
from cluster.api.storage.classes import NO_PROVISIONER, STORAGE_CLASSES
from cluster.client.rest import ApiClient
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Object
from federation.api.resources import CLUSTER_PLACEMENTS, CLUSTERS, PLACEMENTS, PROPAGATION_POLICIES
from federation.caches.effective_policy import REBALANCE
from federation.membership.leave import leave
from federation.membership.storage_classes import StorageClassError, provide_class
from tests.federations.simulated.settling import settle
from tests.federations.simulated.stack import real_member
from tests.integration.federation.members import config_map, deployment, get
from tests.waiting import until_passes


class World(NamedTuple):
    federation: ApiClient
    east: ApiClient
    west: ApiClient


@pytest.fixture
async def world(stack) -> World:
    return World(stack.api, **await stack.add_real_members("east", "west", hollow_nodes=1))


async def named(federation: ApiClient, cluster: str) -> list[str]:
    lists = [await federation.list(resource) for resource in (PLACEMENTS, CLUSTER_PLACEMENTS)]
    placements = [one for found in lists for one in found["items"]]
    return [one["metadata"]["name"] for one in placements if f"'{cluster}'" in str(one["spec"])]


async def test_member_leaves_with_or_without_its_workloads_and_replicas_move(stack, world: World) -> None:
    await world.federation.create(DEPLOYMENTS, deployment("web", replicas=2))
    await world.federation.create(CONFIG_MAPS, config_map("settings"))

    async def runs() -> bool:
        found = [await get(one, DEPLOYMENTS, "web") for one in (world.east, world.west)]
        settled = [await get(one, CONFIG_MAPS, "settings") for one in (world.east, world.west)]
        return all(found) and all(settled)

    await until_passes(runs, "both have both")
    assert await leave(world.federation, "west") == []

    async def moved() -> bool:
        east = await get(world.east, DEPLOYMENTS, "web")
        return east is not None and east["spec"]["replicas"] == 2 and not await named(world.federation, "west")

    await until_passes(moved, "east has all of it, and no Placement knows west")
    assert (await get(world.west, DEPLOYMENTS, "web") or {})["spec"]["replicas"] == 1
    assert await get(world.west, CONFIG_MAPS, "settings")

    async def is_clean() -> bool:
        return await get(world.west, NAMESPACES, "federation-system") is None

    await until_passes(is_clean, "what joining made is gone")
    await stack.join({"west": world.west})
    await world.federation.create(CONFIG_MAPS, config_map("other"))
    await world.federation.patch(
        DEPLOYMENTS, "web", {"metadata": {"annotations": {REBALANCE: "1"}}}, namespace="default"
    )

    async def back() -> bool:
        return bool(await get(world.west, CONFIG_MAPS, "other"))

    await until_passes(back, "west takes part again")
    taint = {"key": "federation.hanse.io/leaving", "effect": "NoExecute"}
    await world.federation.patch(CLUSTERS, "west", {"spec": {"taints": [taint]}})
    await settle()
    assert await leave(world.federation, "west") == []
    await settle()
    for resource, name in ((DEPLOYMENTS, "web"), (CONFIG_MAPS, "settings"), (CONFIG_MAPS, "other")):
        assert await get(world.west, resource, name) is None
    await until_passes(moved, "east still has all of it")


async def test_scheduled_condition_reports_unplaced_and_placed_objects(world: World) -> None:
    api = PROPAGATION_POLICIES.api_version
    selector = {"apiVersion": "v1", "kind": "ConfigMap", "name": "lonely"}
    placement = {"clusterAffinity": {"clusterNames": ["nowhere"]}}
    spec: Object = {"resourceSelectors": [selector], "placement": placement}
    metadata = {"name": "nowhere", "namespace": "default"}
    policy = {"apiVersion": api, "kind": "PropagationPolicy", "metadata": metadata, "spec": spec}
    await world.federation.create(PROPAGATION_POLICIES, policy)
    await world.federation.create(CONFIG_MAPS, config_map("lonely"))

    async def reason() -> str:
        found = await world.federation.get(PLACEMENTS, "configmap-lonely", namespace="default")
        conditions = {one["type"]: one for one in found["status"]["conditions"]}
        return str(conditions["Scheduled"]["reason"])

    async def is_lonely() -> bool:
        return await reason() == "NoClusterFits"

    async def is_placed() -> bool:
        return await reason() == "Placed"

    await until_passes(is_lonely, "it has no place")
    await world.federation.delete(PROPAGATION_POLICIES, "nowhere", namespace="default")
    await until_passes(is_placed, "it has one")


async def test_dead_member_is_removed_within_ten_seconds(stack, world: World) -> None:
    async with real_member() as dead:
        await stack.join({"dead": dead})

        async def placed() -> bool:
            return bool(await named(world.federation, "dead"))

        await world.federation.create(CONFIG_MAPS, config_map("more"))
        await until_passes(placed, "it has something")
    assert await leave(world.federation, "dead", force=True)

    async def forgotten() -> bool:
        return not await named(world.federation, "dead")

    await until_passes(forgotten, "no Placement names it", timeout=10)


async def test_copies_of_a_storage_class_leave_unless_a_claim_uses_them(stack) -> None:
    east = (await stack.add_real_members("east"))["east"]
    with pytest.raises(StorageClassError, match="no StorageClass ssd"):
        await provide_class(east, "gp3", "ssd")
    await east.create(STORAGE_CLASSES, {"metadata": {"name": "static"}, "provisioner": NO_PROVISIONER})
    with pytest.raises(StorageClassError, match="creates no volumes"):
        await provide_class(east, "gp3", "static")
    await east.create(
        STORAGE_CLASSES, {"metadata": {"name": "ssd"}, "provisioner": "csi.test", "parameters": {"a": "b"}}
    )

    assert [await provide_class(east, name, "ssd") for name in ("gp3", "gp3", "unused")] == ["ssd", "", "ssd"]
    assert (await east.get(STORAGE_CLASSES, "gp3"))["parameters"] == {"a": "b"}
    with pytest.raises(StorageClassError, match="is not a copy of ssd"):
        await provide_class(east, "static", "ssd")

    spec = {"storageClassName": "gp3", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    await east.create(CLAIMS, {"metadata": {"name": "data"}, "spec": spec}, namespace="default")
    kept = []
    await leave(stack.api, "east", keeps=kept.append)
    assert "It keeps the StorageClass gp3, because claims use it." in kept
    names = {each["metadata"]["name"] for each in (await east.list(STORAGE_CLASSES))["items"]}
    assert names & {"gp3", "unused", "ssd"} == {"gp3", "ssd"}
