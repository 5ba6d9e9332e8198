"""
Recovery after the kubelet is killed at any CSI call or record write.

The driver is a real gRPC server that records its mounts and outlives every kubelet.
"""

import asyncio
import os
from pathlib import Path
from typing import Any

import pytest

from cluster.api.storage.attachments import name_on_node
from cluster.kubelet.csi.records import Records
from cluster.kubelet.csi.requests import of_pod_volume
from cluster.kubelet.csi.service import CsiService
from cluster.net.grpc import channel
from tests.csi_driver import NAME, DirectoryDriver
from tests.unit.kubelet.csi.kubelet_side import HANDLE, Api, claim, kubelet, pod

MOST_STEPS = 90


class Killed(BaseException):
    """Simulates the kubelet being killed at this step."""


class Steps:
    """Counts the kubelet's steps and kills it at a chosen one."""

    def __init__(self) -> None:
        self.left = -1
        self.killed = asyncio.Event()

    def take(self) -> None:
        """Count a step. Raises Killed at the chosen one."""
        if self.left == 0:
            self.killed.set()
            raise Killed
        self.left -= 1


async def _until_killed(work: asyncio.Task[None], steps: Steps) -> bool:
    """Return whether the work reached the step at which the kubelet is killed."""
    killed = asyncio.create_task(steps.killed.wait())
    await asyncio.wait({work, killed}, return_when=asyncio.FIRST_COMPLETED)
    was_killed = steps.killed.is_set()
    for task in (work, killed):
        task.cancel()
    results = await asyncio.gather(work, killed, return_exceptions=True)
    if not was_killed and isinstance(results[0], BaseException):
        raise results[0]
    return was_killed


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("mode", "stays"),
    [("Filesystem", True), ("Filesystem", False), ("Block", True), ("Ephemeral", False)],
    ids=["stays", "goes", "device", "own"],
)
async def test_nothing_is_mounted_twice_or_left_behind(
    directory: Path, monkeypatch: pytest.MonkeyPatch, mode: str, stays: bool
) -> None:
    monkeypatch.setattr(channel, "CLOSE_TIMEOUT", 0.001)  # a killed kubelet does not close gracefully
    monkeypatch.setattr(os, "fsync", lambda _: None)  # the machine stays up
    steps, api, root = Steps(), Api(), directory / "kubelet"
    for name in ("write", "remove"):
        real = getattr(Records, name)

        def counted(self: Records, record: Any, real: Any = real) -> None:
            steps.take()
            real(self, record)
            steps.take()

        monkeypatch.setattr(Records, name, counted)

    async def hook(_: str) -> None:
        if steps.left == 0:
            steps.killed.set()
            await asyncio.sleep(0)  # the driver continues its call
        else:
            steps.left -= 1

    async def use(service: CsiService, uid: str) -> None:
        if mode == "Ephemeral":
            own = {"name": "own", "csi": {"driver": NAME}}
            await service.volumes.set_up(pod(uid), of_pod_volume(pod(uid), own))
        else:
            await service.volumes.claimed(pod(uid), claim(mode))

    async def life(service: CsiService) -> None:
        await use(service, "p1")
        await use(service, "p2")
        await service.volumes.tear_down("p1")
        await service.volumes.tear_down("p2")

    async with DirectoryDriver(root, mounts=False, hook=hook).running() as driver:
        for number in range(MOST_STEPS):
            steps.left, steps.killed = number, asyncio.Event()
            async with kubelet(root, api, driver) as service:
                was_killed = await _until_killed(asyncio.create_task(life(service)), steps)
            steps.left = -1
            async with kubelet(root, api, driver) as service:
                if stays:
                    await service.volumes.claimed(pod("p2"), claim(mode))
                    await service.volumes.tear_down("p1")
                    await service.sweep()
                    assert len(driver.published) == len(driver.staged) == 1, f"step {number}"
                    assert api.in_use == [name_on_node(NAME, HANDLE)]
                for uid in ("p1", "p2"):
                    await service.volumes.tear_down(uid)
                await service.sweep()
            left = [str(file) for file in root.rglob("*") if file.is_file() or file.name in ("mount", "globalmount")]
            assert (driver.published, driver.staged, driver.refusals, left) == ({}, {}, [], []), f"step {number}"
            if not was_killed:
                break
        assert number > 10, "the kubelet ran fewer steps than expected"
