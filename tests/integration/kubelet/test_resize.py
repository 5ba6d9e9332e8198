"""In-place resize (cgroups first, then status) and exclusive CPUs, on a real containerd."""

import asyncio
import glob
import os
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from cluster.api import resources
from cluster.machinery.objects import Object
from tests.integration.kubelet.node import NodeUnderTest, condition, is_ready, is_running, running_node, statuses
from tests.waiting import TIMEOUT

if TYPE_CHECKING:
    from tests.integration.conftest import Api
    from tests.integration.kubelet.containerd_host import ContainerdHost

POD = """
containers:
- name: main
  command: [sleep, "1000"]
  resources: {requests: {cpu: 100m, memory: 20Mi}, limits: {cpu: 200m, memory: 30Mi}}
  resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
"""
SEEN = ["sh", "-c", "grep Cpus_allowed_list /proc/self/status"]
SLEEPS = "command: [sleep, '1000']"


def in_cgroup(pod: Object, file: str) -> int:
    """A setting of the container's cgroup, v1."""
    run = statuses(pod)[0]["containerID"].rpartition("//")[2]
    (path,) = glob.glob(f"/sys/fs/cgroup/{file.partition('.')[0]}/kubepods/**/{run}/{file}", recursive=True)
    return int(Path(path).read_text())


async def resize(node: NodeUnderTest, name: str, **changes: Any) -> Object:
    patch = {"spec": {"containers": [{"name": "main", "resources": changes}]}}
    return await node.client.patch(
        resources.PODS, name, patch, namespace=node.namespace, patch_type="strategic", subresource="resize"
    )


def is_settled(generation: int) -> Any:
    def settled(pod: Object) -> bool:
        busy = any(condition(pod, kind) for kind in ("PodResizePending", "PodResizeInProgress"))
        return pod["status"].get("observedGeneration") == generation and not busy and is_ready(pod)

    return settled


async def test_cpu_resizes_in_place_memory_by_restart_and_excess_is_deferred(node: NodeUnderTest) -> None:
    await node.create("grows", POD)
    pod = await node.until("grows", is_ready)
    assert in_cgroup(pod, "cpu.shares") == 102

    patched = await resize(node, "grows", requests={"cpu": "300m"}, limits={"cpu": "400m"})
    pod = await node.until("grows", is_settled(patched["metadata"]["generation"]))
    assert (in_cgroup(pod, "cpu.shares"), in_cgroup(pod, "cpu.cfs_quota_us")) == (307, 40_000)
    (entry,) = statuses(pod)
    assert (entry["restartCount"], entry["resources"]["limits"]["cpu"]) == (0, "400m")

    patched = await resize(node, "grows", limits={"memory": "40Mi"})
    pod = await node.until("grows", is_settled(patched["metadata"]["generation"]))
    assert in_cgroup(pod, "memory.limit_in_bytes") == 40 << 20
    assert statuses(pod)[0]["restartCount"] == 1

    cpus = node.kubelet.machine.cpus
    await node.create(
        "neighbour",
        f"containers: [{{name: main, command: [sleep, '9'], resources: {{requests: {{cpu: '{cpus - 1}'}}}}}}]",
    )
    await node.until("neighbour", is_ready)
    patched = await resize(node, "grows", requests={"cpu": f"{cpus}"}, limits={"cpu": f"{cpus}"})
    pod = await node.until("grows", lambda p: condition(p, "PodResizePending") == "True")
    assert (in_cgroup(pod, "cpu.shares"), statuses(pod)[0]["allocatedResources"]["cpu"]) == (307, "300m")
    await node.delete("neighbour", gracePeriodSeconds=0)
    pod = await node.until("grows", is_settled(patched["metadata"]["generation"]))
    assert in_cgroup(pod, "cpu.shares") == 1024 * cpus
    for reason in ("ResizeStarted", "ResizeCompleted", "ResizeDeferred"):
        await node.until_event("grows", reason)


@pytest.mark.skipif((os.cpu_count() or 1) < 2, reason="needs a CPU in addition to the reserved one")
async def test_shared_containers_move_off_an_exclusive_cpu(api: "Api", host: "ContainerdHost") -> None:
    await api.namespace("cpus")
    settings = {"cpu_policy": "static", "reserved_cpus": "0", "cpu_reconcile_interval": 0.5}
    async with running_node(api, host, "cpus", **settings) as node:
        await node.create("sharing", f"containers: [{{name: main, {SLEEPS}}}]")
        await node.until("sharing", is_running)
        amounts = "{cpu: '1', memory: 32Mi}"
        await node.create(
            "alone", f"containers: [{{name: main, {SLEEPS}, resources: {{requests: {amounts}, limits: {amounts}}}}}]"
        )
        await node.until("alone", is_running)

        code, seen = await node.run("alone", SEEN)
        assert code == 0
        own = seen.split()[-1]
        assert own.isdecimal()
        assert int(own) > 0

        async with asyncio.timeout(TIMEOUT):
            while own in (await node.run("sharing", SEEN))[1]:  # noqa: ASYNC110
                await asyncio.sleep(0.2)
