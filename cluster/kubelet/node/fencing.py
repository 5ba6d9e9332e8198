"""Connects cluster.data.leases to the Pods and their cgroups, and announces a shutdown of the machine."""

import asyncio
import logging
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

HANDOVER_SECONDS, SENDING_SECONDS = 10.0, 120.0
"""How long a shutdown waits for a switch to begin, and for one that is sending the last writes."""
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


async def hand_over_volumes(client: ApiClient, node_name: str, is_closed: Callable[[str], bool]) -> None:
    """Wait until the replicas have taken this node's volumes. `is_closed` blocks, and tells that a switch has begun."""
    begin = Wait(HANDOVER_SECONDS)
    try:
        async with asyncio.timeout(SENDING_SECONDS):
            while True:
                async with asyncio.timeout(HANDOVER_SECONDS):
                    stored = await get_or_none(client, CONFIG_MAPS, replicas.NAME, replicas.NAMESPACE)
                records = replicas.records_in(stored).items()
                if not (volumes := [name for name, record in records if record.node == node_name and record.replica]):
                    return
                if begin.is_over and not await asyncio.to_thread(any, map(is_closed, volumes)):
                    raise TimeoutError
                await asyncio.sleep(maintenance.POLL_SECONDS)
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
