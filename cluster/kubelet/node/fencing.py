"""Connects cluster.fencing to the Pods and their cgroups, and announces a shutdown of the machine."""

import asyncio
import logging
from collections.abc import Callable, Mapping
from pathlib import Path

from cluster.client.rest import ApiClient
from cluster.clock import boot_time
from cluster.fencing import maintenance
from cluster.fencing.node import NodeFences
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.pods.worker import PodWorker
from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.resources.pod_processes import CgroupProcesses
from cluster.machinery.status_errors import ApiError, Forbidden
from cluster.settings import KUBELET_LEASES_NAME, LEASE_GUARD_FILE

log = logging.getLogger(__name__)

ANNOUNCE_SECONDS, RECEIPT_SECONDS = 8.0, 20.0
"""
How long a shutdown waits for the API server, and then for the federation.

A master gives up the virtual IP when it shuts down, and the federation needs up to ten seconds to notice that.
"""


def node_fences(
    settings: KubeletSettings,
    client: ApiClient,
    workers: Mapping[str, PodWorker],
    is_ready: Callable[[], bool],
    boot_id: str,
) -> NodeFences:
    return NodeFences(
        client,
        settings.node_name,
        Path(settings.root_dir) / KUBELET_LEASES_NAME,
        Path(LEASE_GUARD_FILE),
        pods=lambda: [worker.pod for worker in workers.values()],
        processes=CgroupProcesses(CgroupTree(root=settings.cgroup_root, driver=settings.cgroup_driver)),
        is_ending=lambda uid: uid in workers and workers[uid].is_ending,
        is_ready=is_ready,
        boot_id=boot_id,
        clock=boot_time,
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
