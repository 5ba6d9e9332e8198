"""
Node-pressure eviction: reclaim resources by removing unused images, then by evicting one pod at a time.

Thresholds are evaluated in eviction_signals.py. Source: upstream pkg/kubelet/eviction.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path

from cluster.clock import monotonic
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.node.eviction_signals import (
    DISK,
    INODES,
    MEMORY,
    PIDS,
    Observation,
    Pressures,
    Shortage,
    Signal,
    parts_of,
    reclaims_images,
)
from cluster.kubelet.node.machine_info import existing, read_disk, read_pressure
from cluster.kubelet.node.status import Disk, Pressure
from cluster.kubelet.pods.accessors import app_containers, grace_period, init_containers, is_critical, log_directory
from cluster.kubelet.pods.predicates import Refusal
from cluster.kubelet.pods.worker import PodWorker
from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.resources.requests_and_limits import amounts, pod_requests, qos_class, requests_of
from cluster.kubelet.runtime.interface import ContainerRuntime, ContainerRuntimeError, ContainerState, ContainerUsage
from cluster.kubelet.volumes.disk_usage import NOTHING, DiskUse, use_below
from cluster.kubelet.volumes.storage_limits import StorageLimits
from cluster.machinery.objects import Object
from cluster.machinery.quantity import format_quantity
from cluster.machinery.tolerations import first_untolerated

log = logging.getLogger(__name__)

CHECK_INTERVAL = 10.0
CLEANUP_SECONDS = 30.0
"""How long to wait for an evicted pod to terminate before evicting the next."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """A pod and its usage of the starved resource, in total and per container."""

    pod: Object
    usage: int
    containers: Mapping[str, int]


def observations(pressure: Pressure, memory_bytes: int, images: Disk | None) -> dict[Signal, Observation]:
    """Return the observation for each measurable signal. `images` is the image file system."""
    node = Disk(pressure.disk_available, pressure.disk_capacity, pressure.inodes_free, pressure.inodes)
    images = images or node
    observed = {
        Signal.MEMORY: Observation(pressure.memory_available, memory_bytes),
        Signal.NODEFS: Observation(node.available, node.capacity),
        Signal.NODEFS_INODES: Observation(node.inodes_free, node.inodes),
        Signal.IMAGEFS: Observation(images.available, images.capacity),
        Signal.IMAGEFS_INODES: Observation(images.inodes_free, images.inodes),
        Signal.PIDS: Observation(pressure.pids_max - pressure.pids_used, pressure.pids_max),
    }
    return {signal: seen for signal, seen in observed.items() if seen.capacity > 0}


def victims(candidates: Iterable[Candidate], resource: str) -> list[Candidate]:
    """
    Rank pods for eviction: usage above requests first, then lowest priority, then largest excess.

    Critical pods are excluded. PIDs have no requests, so for them priority comes first.
    """

    def rank(candidate: Candidate) -> tuple[bool, int, int]:
        excess = candidate.usage - int(pod_requests(candidate.pod).get(resource, 0))
        priority = int(candidate.pod["spec"].get("priority") or 0)
        return resource != PIDS and excess <= 0, priority, -excess

    return sorted((c for c in candidates if not is_critical(c.pod)), key=rank)


def eviction_message(shortage: Shortage, candidate: Candidate) -> str:
    resource, shown = shortage.resource, _binary if shortage.resource in (MEMORY, DISK) else _count
    parts = [
        f"The node was low on resource: {resource}. ",
        f"Threshold quantity: {shown(shortage.wanted)}, available: {shown(shortage.available)}. ",
    ]
    pod_level_requests = amounts((candidate.pod["spec"].get("resources") or {}).get("requests"))
    if resource == MEMORY and resource in pod_level_requests:
        name = candidate.pod["metadata"]["name"]
        parts.append(_larger("Pod", name, candidate.usage, pod_level_requests[resource], resource))
    for container in (*app_containers(candidate.pod), *init_containers(candidate.pod)):
        used = candidate.containers.get(container.name, 0)
        request = int(requests_of(container.spec).get(resource, 0))
        if used > request and resource in (MEMORY, DISK):
            parts.append(_larger("Container", container.name, used, request, resource))
    return "".join(parts)


def _larger(description: str, name: str, used: int, request: int, resource: str) -> str:
    using = f"{description} {name} was using {_binary(used)}, request is {_binary(request)}"
    return f"{using}, has larger consumption of {resource}. "


def _count(number: int) -> str:
    return format_quantity(Decimal(number))


def _binary(amount: int) -> str:
    """Format bytes as a binary quantity, such as 100Mi or 52Ki."""
    for unit, size in (("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)):
        if amount and amount % size == 0:
            return f"{amount // size}{unit}"
    return f"{amount // 1024}Ki" if amount >= 1024 else str(amount)


def pressure_refusal(pod: Object, conditions: Iterable[str]) -> Refusal | None:
    """Return a rejection if the node's pressure conditions do not allow admitting this pod."""
    conditions = list(conditions)
    if not conditions or is_critical(pod):
        return None
    taint = {"key": "node.kubernetes.io/memory-pressure", "effect": "NoSchedule"}
    tolerated = first_untolerated(pod["spec"].get("tolerations") or (), (taint,), ("NoSchedule",)) is None
    if conditions == ["MemoryPressure"] and (qos_class(pod) != "BestEffort" or tolerated):
        return None
    return Refusal("Evicted", f"The node had condition: [{' '.join(conditions)}]. ")


def grace_of(pod: Object, shortage: Shortage, longest: int) -> int:
    """Return the grace period for an evicted pod, which is 0 for a hard threshold."""
    return min(longest, grace_period(pod)) if shortage.grace else 0


class EvictionLoop:
    def __init__(
        self,
        settings: KubeletSettings,
        memory_bytes: int,
        runtime: ContainerRuntime,
        workers: Mapping[str, PodWorker],
        free_images: Callable[[], Awaitable[object]],
        record_event: Callable[[str, str], None] = lambda reason, message: None,
    ) -> None:
        """`free_images` removes all unused images. `record_event` records an Event about the node."""
        self._settings, self._memory, self._runtime = settings, memory_bytes, runtime
        self._workers, self._free_images, self._record_event = workers, free_images, record_event
        self._limits = StorageLimits(settings, runtime, workers)
        self._cgroups = CgroupTree(root=settings.cgroup_root, driver=settings.cgroup_driver)
        self._pressures = Pressures(settings.eviction_thresholds, settings.eviction_transition)
        self._image_directory: Path | None = None
        """The image directory, if it is on a separate file system."""
        self._image_disk_checked = False

    @property
    def conditions(self) -> tuple[str, ...]:
        """The node's pressure conditions at the last check."""
        return self._pressures.conditions

    async def run(self) -> None:
        while True:
            chosen = None
            try:
                chosen = await self.check()  # first, so that a pod whose files cannot be measured does not prevent it
                await self._limits.enforce()
            except (ContainerRuntimeError, OSError) as error:
                log.warning("cannot check eviction thresholds, will retry: %s", error)
            await asyncio.sleep(CHECK_INTERVAL)
            waited = CHECK_INTERVAL
            while chosen is not None and not chosen.has_ended and waited < CLEANUP_SECONDS:
                await asyncio.sleep(1)
                waited += 1

    async def check(self) -> PodWorker | None:
        """Evict at most one pod; returns its worker. Raises ContainerRuntimeError, OSError."""
        if not self._image_disk_checked:
            self._image_directory = await self._own_image_disk()
            self._image_disk_checked = True
        seen = await self._observe()
        short = self._pressures.evaluate(seen, monotonic())
        if not short:
            return None
        worst, apart = short[0], self._image_directory is not None
        log.warning("the node is low on %s", ", ".join(f"{s.resource} ({s.available} left)" for s in short))
        self._record_event("EvictionThresholdMet", f"Attempting to reclaim {worst.resource}")
        if reclaims_images(worst.signal, separate_image_fs=apart):
            await self._free_images()
            short = self._pressures.evaluate(await self._observe(), monotonic())
            if not short:
                return None
            worst = short[0]
        usage = {u.container_id: u for u in await self._runtime.usage()}
        alive = {w.uid: w for w in self._workers.values() if w.observed.running and not w.is_ending}
        candidates = [await self._candidate(w, usage, worst) for w in alive.values()]
        ordered = victims(candidates, worst.resource)
        if not ordered:
            log.warning("no pod on this node may be evicted")
            return None
        chosen = alive[ordered[0].pod["metadata"]["uid"]]
        message = eviction_message(worst, ordered[0])
        grace = grace_of(chosen.pod, worst, self._settings.eviction_max_grace)
        chosen.evict("Evicted", message, grace=grace, disruption=message)
        return chosen

    async def _own_image_disk(self) -> Path | None:
        filesystem = await self._runtime.image_filesystem()
        if filesystem is None or not filesystem.mountpoint:
            return None
        directory = Path(filesystem.mountpoint)
        return None if await asyncio.to_thread(_on_one_disk, directory, self._settings.root_dir) else directory

    async def _observe(self) -> dict[Signal, Observation]:
        pressure = await asyncio.to_thread(read_pressure, self._settings.root_dir)
        images = await asyncio.to_thread(read_disk, str(self._image_directory)) if self._image_directory else None
        return observations(pressure, self._memory, images)

    async def _candidate(self, worker: PodWorker, usage: Mapping[str, ContainerUsage], worst: Shortage) -> Candidate:
        if worst.resource == PIDS:
            return Candidate(worker.pod, await asyncio.to_thread(self._cgroups.processes, worker.pod), {})
        parts = parts_of(worst.signal, separate_image_fs=self._image_directory is not None)
        used_by_container: dict[str, int] = {}
        for run in worker.observed.containers:
            if run.state is ContainerState.RUNNING and run.id in usage:
                container_usage, layer = usage[run.id], NOTHING
                if "layers" in parts:
                    layer = DiskUse(container_usage.writable_layer_bytes, container_usage.writable_layer_inodes)
                used_by_container[run.name] = (
                    container_usage.memory_working_set if worst.resource == MEMORY else _part(layer, worst.resource)
                )
        total = sum(used_by_container.values())
        if worst.resource != MEMORY and "logs" in parts:
            directories = (
                self._settings.pods_dir / worker.uid,
                Path(log_directory(self._settings.log_dir, worker.pod)),
            )
            for directory in directories:
                total += _part(await asyncio.to_thread(use_below, directory), worst.resource)
        return Candidate(worker.pod, total, used_by_container)


def _on_one_disk(directory: Path, root_dir: str) -> bool:
    return existing(str(directory)).stat().st_dev == existing(root_dir).stat().st_dev


def _part(use: DiskUse, resource: str) -> int:
    return use.inodes if resource == INODES else use.bytes
