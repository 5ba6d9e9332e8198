"""Connects cluster.fencing to the container runtime, and announces a shutdown of the machine."""

import asyncio
import logging
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from cluster.client.rest import ApiClient
from cluster.fencing import maintenance
from cluster.fencing.node import NodeFences
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.runtime.interface import ContainerRuntime, ContainerState, ContainerSummary
from cluster.kubelet.volumes.btrfs.freezer import freeze, thaw
from cluster.kubelet.volumes.volume import VolumeError
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, Forbidden

log = logging.getLogger(__name__)

FREEZING_SECONDS = 2.0
ANNOUNCE_SECONDS, RECEIPT_SECONDS = 8.0, 20.0
"""
How long a shutdown waits for the API server, and then for the federation.

A master gives up the virtual IP when it shuts down, and the federation needs up to ten seconds to notice that.
"""


def node_fences(
    settings: KubeletSettings,
    runtime: ContainerRuntime,
    client: ApiClient,
    pods: Callable[[], Iterable[Object]],
    boot_id: str,
) -> NodeFences:
    async def containers() -> list[ContainerSummary]:
        alive = (ContainerState.RUNNING, ContainerState.UNKNOWN)
        return [container for container in await runtime.list_containers() if container.state in alive]

    async def running() -> set[str]:
        return {container.pod_uid for container in await containers()}

    async def stop(uids: set[str]) -> None:
        """There is no grace period: the time is up, and a clean exit would count as the success of a Job."""
        await asyncio.gather(*(runtime.stop_container(c.id, 0) for c in await containers() if c.pod_uid in uids))

    def set_frozen(uids: set[str], frozen: bool) -> None:
        cgroups = CgroupTree(root=settings.cgroup_root, driver=settings.cgroup_driver)
        freezers = [cgroups.freezers([uid]) for uid in uids]
        if not frozen:
            thaw([file for files in freezers for file in files])
        elif not all(freezers):
            raise OSError("a Pod has no cgroup")
        else:
            try:
                freeze([file for files in freezers for file in files], FREEZING_SECONDS)
            except VolumeError as error:
                raise OSError(str(error)) from error

    return NodeFences(
        client,
        settings.node_name,
        Path(settings.root_dir) / "hanse_fences.json",
        pods=pods,
        running=running,
        stop=stop,
        freeze=lambda uids, frozen: asyncio.to_thread(set_frozen, uids, frozen),
        boot_id=boot_id,
        clock=lambda: time.clock_gettime(time.CLOCK_BOOTTIME),  # it also runs while the machine is suspended
    )


async def announce_shutdown(client: ApiClient, node_name: str) -> None:
    try:
        async with asyncio.timeout(ANNOUNCE_SECONDS):
            announcement = await maintenance.announce(client, _announcer(node_name), f"node {node_name} shuts down")
        if announcement:
            async with asyncio.timeout(RECEIPT_SECONDS):
                await maintenance.wait_received(client, announcement)
    except (ApiError, TimeoutError) as error:
        log.warning("cannot announce the shutdown to a federation: %s", str(error) or "it did not answer")


async def announce_return(client: ApiClient, node_name: str) -> None:
    try:
        await maintenance.end(client, _announcer(node_name))
    except ApiError as error:
        level = logging.DEBUG if isinstance(error, Forbidden) else logging.WARNING
        log.log(level, "cannot end the announcement of a shutdown, so it lasts until it expires: %s", error)


def _announcer(node_name: str) -> str:
    return f"node.{node_name}"[:253]
