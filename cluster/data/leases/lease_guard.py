"""
The lease guard: keeps the leases of one node while its kubelet is stopped or hangs.

It enforces them at all times. It sends no request while the kubelet gets its confirmations in time.
"""

import asyncio
import logging
import math
from collections.abc import Callable
from pathlib import Path

from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.leases.enforcement import PodProcesses
from cluster.data.leases.lease import Lease
from cluster.data.leases.node_leases import TICK_SECONDS, NodeLeases, Saved
from cluster.machinery.status_errors import ApiError
from cluster.process.supervision import restart_on_error

log = logging.getLogger(__name__)

SILENT_SECONDS = 3.0
"""The age of the kubelet's file at which the guard takes over."""


class LeaseGuard(NodeLeases):
    """Call `run` in a task. `client` has the kubelet's credentials."""

    def __init__(
        self,
        client: ApiClient,
        own_file: Path,
        kubelet_file: Path,
        *,
        processes: PodProcesses,
        boot_id: str,
        clock: Callable[[], float] = monotonic,
    ) -> None:
        super().__init__(client, (own_file, kubelet_file), processes, boot_id, clock)

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for work in (self._keep, self._follow):
                tasks.create_task(restart_on_error("fencing", work, TICK_SECONDS), name="fencing")

    def hand_over(self) -> None:
        """Tell the kubelet that the guard stops. Without a kubelet, pause the Pods, because nothing else would."""
        self._read_other()
        if self._is_node_silent():
            for lease in self._leases.values():
                lease.deadline = min(lease.deadline or 0.0, self._clock())
            self._enforce()
        self._save(is_running=False)

    def _merge(self, other: Saved) -> None:
        self._node_name = other.node
        super()._merge(other)

    def _update_pods(self) -> None:
        for theirs in self._other.leases if self._other else ():
            if (lease := self._leases.get(theirs.fence.key)) is not None:
                lease.pods, lease.started = set(theirs.pods), set(theirs.started)

    def _is_node_silent(self) -> bool:
        return not self._has_other_run(SILENT_SECONDS)

    def _renews(self, lease: Lease) -> bool:
        return self._is_node_silent() and any(map(self._enforcer.has_processes, lease.pods))

    def _reads_counters(self, lease: Lease) -> bool:
        """Read a slow API server beside the kubelet, because the lease then has no time left for a handover."""
        return self._renews(lease) or (lease.is_valid(now := self._clock()) and lease.needs_bucket(now))

    async def _follow(self) -> None:
        """Read the confirmations while the kubelet does not, so that the bucket may be down too."""
        last_error = ""
        while True:
            pause = min((lease.fence.timers.renewal for lease in self._leases.values() if lease.pods), default=math.inf)
            if pause == math.inf or not self._is_node_silent():
                await asyncio.sleep(TICK_SECONDS)
                continue
            error = ""
            try:
                self._record_fences(await self._get_fences())
            except (ApiError, TimeoutError, ValueError) as failure:
                if (error := str(failure) or "timed out") != last_error:
                    log.warning("cannot read the fences, retrying: %s", error)
            last_error = error
            await asyncio.sleep(pause)
