"""Runs the lease guard with this machine's cgroups and clock."""

import asyncio
import contextlib
import signal
from collections.abc import Callable
from pathlib import Path

from cluster import settings
from cluster.client.rest import ApiClient
from cluster.clock import boot_time
from cluster.data.leases.lease_guard import LeaseGuard
from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.resources.pod_processes import CgroupProcesses
from cluster.process.systemd import machine_is_stopping, notify_ready

CHECK_SECONDS = 5.0


async def serve(kubeconfig: str, kubelet_file: Path, cgroup_driver: str, is_replaced: Callable[[], bool]) -> None:
    """Run until SIGTERM, or until the program `is_replaced`."""
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    boot_id = (await asyncio.to_thread(Path("/proc/sys/kernel/random/boot_id").read_text)).strip()
    processes = CgroupProcesses(CgroupTree(driver=cgroup_driver))
    async with ApiClient.from_kubeconfig(kubeconfig, user_agent="lease-guard") as client, asyncio.TaskGroup() as tasks:
        own_file = Path(settings.LEASE_GUARD_FILE)
        guard = LeaseGuard(client, own_file, kubelet_file, processes=processes, boot_id=boot_id, clock=boot_time)
        running = tasks.create_task(guard.run())
        notify_ready()
        # A disk that hangs must not block the event loop.
        while not stop.is_set() and not await asyncio.to_thread(is_replaced):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CHECK_SECONDS):
                    await stop.wait()
        is_final = stop.is_set() and not await machine_is_stopping()
        running.cancel()
    if is_final:
        guard.hand_over()
