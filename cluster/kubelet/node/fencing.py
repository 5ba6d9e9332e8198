"""Connects cluster.data.leases to the Pods and their cgroups, and announces a shutdown of the machine."""

import asyncio
import logging
import math
from collections.abc import Callable, Mapping
from pathlib import Path

from cluster.api.resources import CONFIG_MAPS, NODES
from cluster.api.storage import replicas
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import boot_time
from cluster.data.leases import maintenance
from cluster.data.leases.node import NodeFences
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.pods.worker import PodWorker
from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.resources.pod_processes import CgroupProcesses
from cluster.machinery.status_errors import ApiError, Forbidden
from cluster.settings import KUBELET_LEASES_NAME, LEASE_GUARD_FILE
from cluster.waiting import Wait

log = logging.getLogger(__name__)

HANDOVER_SECONDS = 10.0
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


async def announce_shutdown(client: ApiClient, node_name: str, boot_id: str) -> None:
    """Tell the controller of replicated volumes and a federation that the node will probably return."""
    try:
        async with asyncio.timeout(ANNOUNCE_SECONDS):
            await client.patch(NODES, node_name, {"metadata": {"annotations": {replicas.SHUTDOWN: boot_id}}})
            announcement = await maintenance.announce(client, _announcer(node_name), f"node {node_name} shuts down")
        if announcement:
            async with asyncio.timeout(RECEIPT_SECONDS):
                await maintenance.wait_received(client, announcement)
    except (ApiError, TimeoutError) as error:
        log.warning("cannot announce the shutdown: %s", str(error) or "timed out")


async def hand_over_volumes(client: ApiClient, node_name: str) -> None:
    """Wait briefly until the replicas have taken this node's volumes, so that their Pods need not wait for it."""

    async def has_volumes() -> bool:
        stored = await get_or_none(client, CONFIG_MAPS, replicas.NAME, replicas.NAMESPACE)
        return any(record.node == node_name and record.replica for record in replicas.records_in(stored).values())

    try:
        async with asyncio.timeout(HANDOVER_SECONDS):
            await Wait(math.inf, maintenance.POLL_SECONDS).last_obstacle(has_volumes)
    except (ApiError, TimeoutError, ValueError) as error:
        log.warning("replicated volumes may stay on this node: %s", str(error) or "no replica has taken them")


async def announce_return(client: ApiClient, node_name: str) -> None:
    try:
        await maintenance.end(client, _announcer(node_name))
    except ApiError as error:
        level = logging.DEBUG if isinstance(error, Forbidden) else logging.WARNING
        log.log(level, "cannot end the announcement of a shutdown, so it lasts until it expires: %s", error)


def _announcer(node_name: str) -> str:
    return f"node.{node_name}"[:253]
