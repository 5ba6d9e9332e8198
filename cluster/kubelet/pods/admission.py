"""
Admit or reject pods one at a time, each checked against the pods admitted before it.

The checks are in predicates.py; this module gathers their inputs.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from cluster.kubelet.pods.accessors import is_critical, is_static
from cluster.kubelet.pods.predicates import NodeCapabilities, Refusal, capability_refusal, is_shortage, refusals
from cluster.kubelet.resources.cpu_manager import ResourcesRefused
from cluster.kubelet.resources.device_allocation import DevicesUnavailable
from cluster.kubelet.resources.device_plugins import DevicePlugins
from cluster.kubelet.resources.exclusive_resources import ExclusiveResources
from cluster.machinery.objects import Object


class PodAdmission:
    def __init__(
        self,
        *,
        node: Callable[[], Object],
        fetch_node: Callable[[], Awaitable[Object]],
        others: Callable[[Object], Iterable[Object]],
        capabilities: Callable[[], NodeCapabilities],
        pressure: Callable[[Object], Refusal | None],
        devices: DevicePlugins,
        exclusive: ExclusiveResources,
    ) -> None:
        """
        Args:
            node: the Node object as last seen.
            fetch_node: fetches the Node object from the API. Raises ApiError.
            others: the active pods admitted before this one.
            pressure: rejects a pod because of node pressure.
        """
        self._node, self._ask_node, self._others = node, fetch_node, others
        self._abilities, self._pressure = capabilities, pressure
        self._devices, self._exclusive = devices, exclusive
        self._lock = asyncio.Lock()

    async def admit(self, pod: Object) -> Refusal | None:
        """Return None to admit the pod, or the rejection. Raises ApiError if a needed API call fails; retry then."""
        async with self._lock:
            if rejected := self._pressure(pod) or capability_refusal(pod, self._abilities()):
                return rejected
            reasons = self._rejection_reasons(pod, self._node())
            if reasons and not is_static(pod):
                # Rejection is final, so recheck with a fresh Node: the scheduler may have seen a newer label or
                # resource.
                reasons = self._rejection_reasons(pod, await self._ask_node())
            return reasons[0] if reasons else await self._allocate(pod)

    async def _allocate(self, pod: Object) -> Refusal | None:
        """Allocate the pod's exclusive CPUs and devices now, before another pod can take them."""
        try:
            for item, nodes in self._exclusive.place(pod):
                await self._devices.allocate(pod, item, nodes)
        except ResourcesRefused as error:
            return Refusal(error.reason, error.message)
        except (OSError, DevicesUnavailable) as error:
            return Refusal("UnexpectedAdmissionError", f"Allocate failed due to {error}, which is unexpected")
        return None

    def _rejection_reasons(self, pod: Object, node: Object) -> list[Refusal]:
        # A running pod keeps its devices even if their plugin has not registered again yet.
        held = {f"OutOf{resource}" for resource in self._devices.holds(pod)}
        reasons = [r for r in refusals(pod, list(self._others(pod)), node) if r.reason not in held]
        return [r for r in reasons if not is_shortage(r)] if is_critical(pod) else reasons
