"""
Keep the cgroups above the Pods up to date: `kubepods` and its children `burstable` and `besteffort`.

Without these weights, all BestEffort Pods together would get more CPU than a Guaranteed Pod. The rules are those of
upstream's pkg/kubelet/cm (qos_container_manager_linux.go and node_container_manager_linux.go).
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Mapping

from cluster.kubelet.resources.cgroups import CgroupSettings, CgroupTree, cgroup_settings
from cluster.kubelet.resources.requests_and_limits import amounts, qos_class, total_requests
from cluster.machinery.objects import Object

log = logging.getLogger(__name__)

RESYNC_SECONDS = 60.0
DEBOUNCE_SECONDS = 0.2


def pod_capacity(capacity: Object, *reservations: Mapping[str, str]) -> dict[str, int]:
    """
    Return the CPU and memory of all Pods together: the node's capacity less the reservations.

    The eviction threshold is not subtracted, so that the kubelet evicts Pods before the kernel kills one.
    """
    total, reserved = amounts(capacity), [amounts(reservation) for reservation in reservations]
    return {
        name: max(0, total[name] - sum(reservation.get(name, 0) for reservation in reserved))
        for name in ("cpu", "memory")
    }


def qos_settings(available: Mapping[str, int], pods: Iterable[Object], version: int) -> dict[str, CgroupSettings]:
    """Return the settings of each tier; the empty name stands for `kubepods` itself."""
    top = cgroup_settings(version, request=available["cpu"], memory=available["memory"])
    if version == 2:
        top["memory"]["memory.swap.max"] = "0"  # upstream's default swap behavior, NoSwap
    burstable = total_requests(pod for pod in pods if qos_class(pod) == "Burstable")
    return {
        "": top,
        "burstable": cgroup_settings(version, request=burstable.get("cpu", 0)),
        "besteffort": cgroup_settings(version, request=0),
    }


class QosCgroups:
    """Applies `qos_settings` when Pods change, and periodically in case another program changed the cgroups."""

    def __init__(self, tree: CgroupTree, available: Mapping[str, int], pods: Callable[[], Iterable[Object]]) -> None:
        self._tree, self._available, self._pods = tree, available, pods
        self._applied: dict[str, CgroupSettings] = {}
        self._changed = asyncio.Event()

    def notify(self) -> None:
        """Report that a Pod started, ended or was resized."""
        self._changed.set()

    async def run(self) -> None:
        while True:
            self._changed.clear()
            await self._apply()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RESYNC_SECONDS):
                    await self._changed.wait()
            if self._changed.is_set():
                await asyncio.sleep(DEBOUNCE_SECONDS)
            else:
                self._applied.clear()

    async def _apply(self) -> None:
        for tier, settings in qos_settings(self._available, self._pods(), self._tree.version).items():
            if self._applied.get(tier) == settings:
                continue
            try:
                await asyncio.to_thread(self._tree.ensure_tier, tier, settings)
            except OSError as error:
                log.warning("cannot configure the cgroup %s, will retry: %s", tier or "kubepods", error)
            else:
                self._applied[tier] = settings
