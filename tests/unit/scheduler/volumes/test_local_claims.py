"""Many concurrent `local` claims, with the real scheduler, binder and provisioner and fake disks."""

import asyncio

from cluster.api import resources
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed
from tests.fakes.memory_api import MemoryApi
from tests.unit.scheduler.volumes.running_scheduler import CLAIMS, VOLUMES, make_claim, make_pod, scheduler_of

CONTROLLERS = "persistentvolume-binder-controller,local-volume-controller"
NODES = ("a", "b", "c")


async def add_node(api: MemoryApi, name: str) -> None:
    node = await api.create(resources.NODES, {"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}})
    node["status"] = {
        "conditions": [{"type": "Ready", "status": "True"}],
        "allocatable": {"pods": "110", "cpu": "40", "memory": "80Gi", "ephemeral-storage": "100Gi"},
        "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
    }
    await api.update(resources.NODES, node, "status")


def play(claims: int, size: str) -> MemoryApi:
    """Create claims with their Pods and run for a minute."""

    async def run() -> MemoryApi:
        api = MemoryApi()
        for name in NODES:
            await add_node(api, name)
        async with managed(api, CONTROLLERS), scheduler_of(api):
            await asyncio.sleep(30)
            for number in range(claims):
                await make_claim(api, f"data-{number}", "local", resources={"requests": {"storage": size}})
                await make_pod(api, f"db-{number}", f"data-{number}")
            await asyncio.sleep(60)
        return api

    return virtual_time.run(run())


def waiting(api: MemoryApi) -> set[str]:
    """Return the scheduling messages of the pending Pods."""
    pods = [pod for pod in api.list(resources.PODS) if not pod["spec"].get("nodeName")]
    return {pod["status"]["conditions"][0]["message"].partition(". ")[0] for pod in pods}


def test_concurrent_claims_each_get_a_volume() -> None:
    api = play(40, "1Gi")
    assert waiting(api) == set()
    names = {claim["spec"]["volumeName"] for claim in api.list(CLAIMS)}
    assert len(names) == 40
    assert {volume["metadata"]["name"] for volume in api.list(VOLUMES)} == names


def test_claims_beyond_the_capacity_report_insufficient_storage() -> None:
    api = play(20, "20Gi")
    assert {node: len(volumes) for node, volumes in api.disks.volumes.items()} == dict.fromkeys(NODES, 5)
    assert len(api.list(VOLUMES)) == 15
    assert waiting(api) == {"0/3 nodes are available: 3 node(s) did not have enough free storage"}
