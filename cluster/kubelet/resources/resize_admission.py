"""
Accept pod resizes, or defer them until the node has enough capacity.

Runs when a pod's spec changes, when resources are freed, and periodically. Source: upstream
pkg/kubelet/allocation/allocation_manager.go.
"""

import asyncio
import contextlib
from collections.abc import Callable, Mapping

from cluster.kubelet.pods.accessors import is_critical
from cluster.kubelet.pods.predicates import shortages
from cluster.kubelet.pods.worker import PodWorker
from cluster.kubelet.resources.requests_and_limits import amounts, pod_requests, qos_class
from cluster.machinery.objects import Object

RETRY_SECONDS = 30.0


def order(wanted: Object, granted: Object, pending_since: str) -> tuple[bool, int, bool, str]:
    """Return the sort key: resizes that do not grow first, then by priority, QoS class and time pending."""
    now, before = pod_requests(granted), pod_requests(wanted)
    grows = any(before.get(name, 0) > now.get(name, 0) for name in ("cpu", "memory"))
    priority = int(wanted["spec"].get("priority") or 0)
    return grows, -priority, qos_class(wanted) != "Guaranteed", pending_since or "~"


class PodResizes:
    def __init__(self, workers: Mapping[str, PodWorker], node: Callable[[], Object]) -> None:
        self._workers, self._node = workers, node
        self._poked = asyncio.Event()

    def poke(self) -> None:
        """Trigger a new decision, because a pod requested a resize or freed resources."""
        self._poked.set()

    async def run(self) -> None:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RETRY_SECONDS):
                    await self._poked.wait()
            self._poked.clear()
            self.decide()

    def decide(self) -> None:
        waiting = [w for w in self._workers.values() if w.holds_resources and not w.is_ending and w.resize.is_wanted]
        for worker in sorted(waiting, key=lambda w: order(w.resize.wanted, w.pod, w.resize.status.pending_since)):
            others = [w.pod for w in self._workers.values() if w.holds_resources and w is not worker]
            allocatable = amounts((self._node().get("status") or {}).get("allocatable"))
            short = [] if is_critical(worker.pod) else shortages(worker.resize.wanted, others, allocatable)
            worker.resolve_resize(short[0].message if short else "")
