"""
Evict pods that exceed an emptyDir sizeLimit or an ephemeral-storage limit.

Source: upstream eviction_manager.go, localStorageEviction.
"""

import asyncio
import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from cluster.clock import monotonic
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.pods.accessors import app_containers, is_critical, log_directory
from cluster.kubelet.pods.worker import PodWorker
from cluster.kubelet.resources.requests_and_limits import limits_of, parse_amount, stated_limits
from cluster.kubelet.runtime.interface import ContainerRuntime, ContainerState, ContainerUsage
from cluster.kubelet.volumes.disk_usage import bytes_below
from cluster.machinery.objects import Object
from cluster.machinery.quantity import canonical, format_quantity

log = logging.getLogger(__name__)

STORAGE = "ephemeral-storage"
GRACE_SECONDS = 1
SHARE_OF_TIME = 20
"""Pods with many files are measured less often: measuring may use at most 1/20 of the elapsed time."""


@dataclass(frozen=True, slots=True)
class PodDisk:
    """A pod's disk usage in bytes."""

    total: int = 0
    volumes: Mapping[str, int] = field(default_factory=dict)
    """emptyDirs by name."""
    containers: Mapping[str, int] = field(default_factory=dict)
    """Writable layer and logs."""


def has_limits(pod: Object) -> bool:
    volumes = pod["spec"].get("volumes") or ()
    return any((v.get("emptyDir") or {}).get("sizeLimit") for v in volumes) or STORAGE in stated_limits(pod)


def exceeded_limit(pod: Object, used: PodDisk) -> str:
    """Return the eviction message for the first exceeded limit, or an empty string."""
    for volume in pod["spec"].get("volumes") or ():
        limit = (volume.get("emptyDir") or {}).get("sizeLimit")
        if limit and 0 < parse_amount(limit) < used.volumes.get(volume["name"], 0):
            return f'Usage of EmptyDir volume "{volume["name"]}" exceeds the limit "{canonical(limit)}". '
    pod_limit = stated_limits(pod).get(STORAGE)
    if pod_limit is not None and used.total > pod_limit:
        shown = format_quantity(parse_amount(pod_limit), "BinarySI")
        return f"Pod ephemeral local storage usage exceeds the total limit of containers {shown}. "
    for container in app_containers(pod):
        own = limits_of(container.spec).get(STORAGE)
        if own and used.containers.get(container.name, 0) > own:
            text = canonical(container.spec["resources"]["limits"][STORAGE])
            return f'Container {container.name} exceeded its local ephemeral storage limit "{text}". '
    return ""


class StorageLimits:
    def __init__(self, settings: KubeletSettings, runtime: ContainerRuntime, workers: Mapping[str, PodWorker]) -> None:
        self._settings, self._runtime, self._workers = settings, runtime, workers
        self._next: dict[str, float] = {}
        """Pod uid -> when it is measured again."""

    async def enforce(self) -> None:
        """Measure the pods that have limits and evict those that exceed them. Raises ContainerRuntimeError."""
        now = monotonic()
        self._next = {uid: at for uid, at in self._next.items() if uid in self._workers}
        limited = [
            w
            for w in self._workers.values()
            if w.observed.running
            and not w.is_ending
            and not is_critical(w.pod)
            and has_limits(w.pod)
            and self._next.get(w.uid, 0) <= now
        ]
        if not limited:
            return
        usage = {u.container_id: u for u in await self._runtime.usage()}
        for worker in limited:
            began = monotonic()
            used = await asyncio.to_thread(self._measure, worker, usage)
            ended = monotonic()
            self._next[worker.uid] = ended + (ended - began) * SHARE_OF_TIME
            if message := exceeded_limit(worker.pod, used):
                log.warning("evicting pod %s: %s", worker.uid, message)
                worker.evict("Evicted", message, grace=GRACE_SECONDS)

    def _measure(self, worker: PodWorker, usage: Mapping[str, ContainerUsage]) -> PodDisk:
        directory = self._settings.pods_dir / worker.uid
        logs = Path(log_directory(self._settings.log_dir, worker.pod))
        volumes = {
            v["name"]: bytes_below(directory / "volumes" / "kubernetes.io~empty-dir" / v["name"])
            for v in worker.pod["spec"].get("volumes") or ()
            if v.get("emptyDir") is not None
        }
        containers = {
            run.name: bytes_below(logs / run.name) + (usage[run.id].writable_layer_bytes if run.id in usage else 0)
            for run in worker.observed.containers
            if run.state is ContainerState.RUNNING
        }
        return PodDisk(bytes_below(directory) + sum(containers.values()), volumes, containers)
