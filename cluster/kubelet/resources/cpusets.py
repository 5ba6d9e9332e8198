"""Reconcile the cpusets of running containers, moving shared-pool containers off newly exclusive CPUs."""

import asyncio
import contextlib
import logging
from collections.abc import Mapping

from cluster.kubelet.pods.worker import PodWorker
from cluster.kubelet.resources.exclusive_resources import ExclusiveResources
from cluster.kubelet.runtime.interface import ContainerRuntime, ContainerRuntimeError, ContainerState, LinuxResources

log = logging.getLogger(__name__)


class Cpusets:
    def __init__(
        self, exclusive: ExclusiveResources, runtime: ContainerRuntime, workers: Mapping[str, PodWorker], period: float
    ) -> None:
        self._exclusive, self._runtime, self._workers, self._period = exclusive, runtime, workers, period
        self._applied: dict[str, tuple[str, str]] = {}

    async def run(self) -> None:
        """Reconcile until cancelled. Return immediately if neither the CPU nor the memory manager is enabled."""
        while self._exclusive.is_enabled:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._period):
                    await self._exclusive.changed.wait()
            self._exclusive.changed.clear()
            try:
                self._exclusive.release_inactive()
                await self.reconcile()
            except (ContainerRuntimeError, OSError) as error:
                log.warning("cannot update container cpusets, will retry: %s", error)

    async def reconcile(self) -> None:
        """Update the containers whose cpuset has changed. Raises ContainerRuntimeError."""
        seen = {}
        for worker in list(self._workers.values()):
            for run in worker.observed.containers:
                if run.state is not ContainerState.RUNNING:
                    continue
                wanted = self._exclusive.placement(worker.uid, run.name)
                if self._applied.get(run.id) != wanted:
                    cpus, nodes = wanted
                    await self._runtime.update_resources(run.id, LinuxResources(cpuset_cpus=cpus, cpuset_mems=nodes))
                seen[run.id] = wanted
        self._applied = seen
