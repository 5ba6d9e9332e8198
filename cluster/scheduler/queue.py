"""
The scheduling queue: active Pods by priority, Pods in backoff, and unschedulable Pods waiting for an event.

No I/O and no tasks; only `pop` waits. An unschedulable Pod waits for an event that could change the result of the
filters that rejected it (see `queueing_hints.py`), and is retried after five minutes regardless. A backoff ends early
when the active queue is empty.
Source: kube-scheduler, backend/queue/{scheduling_queue,backoff_queue,active_queue}.go.
"""

import asyncio
import heapq
import itertools
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field

from cluster.clock import monotonic
from cluster.machinery.objects import Key
from cluster.machinery.pod_claims import claim_keys
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.queueing_hints import ClusterEvent, Hint, concerns, own_change
from cluster.waiting import backoff_delay

FIRST_BACKOFF = 1.0  # seconds
LAST_BACKOFF = 10.0  # seconds
MAX_UNSCHEDULABLE = 300.0  # seconds without an event before a Pod is retried
SWEEP_INTERVAL = 30.0  # seconds between checks for such Pods
TOPOLOGICAL = frozenset({"InterPodAffinity", "PodTopologySpread"})

_Backoff = tuple[float, int, int, str]
"""The backoff's end time, the negated priority, a tie-breaker, and the Pod's UID."""


@dataclass(slots=True, eq=False)
class QueuedPod:
    info: PodInfo
    since: float
    """When the Pod was last queued. Pods of equal priority are ordered by this time."""
    attempts: int = 0
    refusals: int = 0
    errors: int = 0
    """`refusals` and `errors` set the backoff; `errors` counts consecutive errors."""
    refused_by: frozenset[str] = frozenset()
    """The plugins that rejected the Pod. Empty if the attempt failed with an error."""
    due: float = 0.0
    """When the Pod's backoff ends."""
    first: float = field(default_factory=monotonic)
    """When the Pod was first queued."""

    @property
    def kind(self) -> Hashable:
        """A key that is equal for Pods that the same events can help."""
        info = self.info
        labels = frozenset(info.labels.items()) if self.refused_by & TOPOLOGICAL else None
        disks = info.uid if info.shape.has_disks else ""
        return self.refused_by, info.pod["spec"].get("schedulerName"), info.shape, info.priority, labels, disks


class SchedulingQueue:
    def __init__(
        self,
        clock: Callable[[], float] | None = None,
        *,
        hint: Hint = concerns,
        gate: Callable[[PodInfo], bool] = lambda pod: bool((pod.pod.get("spec") or {}).get("schedulingGates")),
        first_backoff: float = FIRST_BACKOFF,
        last_backoff: float = LAST_BACKOFF,
    ) -> None:
        """`clock` defaults to monotonic."""
        clock = clock or monotonic
        self._clock, self._hint, self._gate = clock, hint, gate
        self._first_backoff, self._last_backoff = first_backoff, last_backoff
        self._pods: dict[str, QueuedPod] = {}
        """All queued Pods by UID, excluding popped ones."""
        self._active: list[tuple[int, float, int, str]] = []
        self._backoff: list[_Backoff] = []
        self._after_error: list[_Backoff] = []
        """Pods in backoff after an error, which never ends early."""
        self._unschedulable: dict[str, Hashable] = {}
        self._kinds: dict[Hashable, dict[str, QueuedPod]] = {}
        """Unschedulable Pods grouped by `QueuedPod.kind`."""
        self._claimants: dict[Key, set[str]] = {}
        """Unschedulable Pods by the PersistentVolumeClaims they use."""
        self._gated: set[str] = set()
        self._held: set[str] = set()
        self._in_flight: dict[str, list[ClusterEvent]] = {}
        """Pods being scheduled, with the events that occurred in the meantime."""
        self._binding: set[str] = set()
        self._count = itertools.count()
        self._wake = asyncio.Event()
        self._swept = clock()

    def __len__(self) -> int:
        return len(self._pods)

    def counts(self) -> dict[str, int]:
        """Pods by part of the queue, named as the metric scheduler_pending_pods names them."""
        backoff = sum(1 for entry in (*self._backoff, *self._after_error) if self._is_backing_off(entry))
        return {
            "active": len(self._pods) - len(self._unschedulable) - backoff - len(self._gated),
            "backoff": backoff,
            "unschedulable": len(self._unschedulable),
            "gated": len(self._gated),
        }

    def set(self, info: PodInfo) -> None:
        """Add or update an unscheduled Pod."""
        uid = info.uid
        queued = self._pods.get(uid)
        if queued is None:
            if uid not in self._in_flight and uid not in self._binding:
                queued = self._pods[uid] = QueuedPod(info, self._clock())
                self._activate(queued)
            return
        before, queued.info = queued.info, info
        if uid in self._gated:
            self._gated.discard(uid)
            self._activate(queued)
        elif uid in self._unschedulable:
            self._remove_unschedulable(uid)
            if own_change(before, info) & queued.refused_by:
                self._retry(queued)
            else:
                self._add_unschedulable(queued)

    def remove(self, uid: str) -> None:
        """Remove a Pod that was deleted or bound."""
        self._remove_unschedulable(uid)
        self._pods.pop(uid, None)
        self._gated.discard(uid)
        self._held.discard(uid)
        self.done(uid)

    async def pop(self) -> QueuedPod:
        """Wait for the next Pod to schedule. Call `done` or `put_back` afterwards."""
        while True:
            queued = self.pop_now()
            if queued is not None:
                return queued
            self._wake.clear()
            try:
                async with asyncio.timeout(self._until_next()):
                    await self._wake.wait()
            except TimeoutError:
                continue

    def pop_now(self) -> QueuedPod | None:
        """Return the next Pod to schedule, or None."""
        now = self._clock()
        self._end_backoffs(now)
        self._sweep(now)
        while self._active:
            _, _, _, uid = heapq.heappop(self._active)
            queued = self._pods.get(uid)
            # Skip stale and duplicate heap entries.
            if queued is not None and uid not in self._unschedulable and uid not in self._gated and not queued.due:
                return self._start(queued)
        if self._backoff:  # the active queue is empty, so end a backoff early
            return self._start(self._pods[heapq.heappop(self._backoff)[3]])
        return None

    def _start(self, queued: QueuedPod) -> QueuedPod:
        uid = queued.info.uid
        del self._pods[uid]
        queued.attempts += 1
        queued.due = 0.0
        self._in_flight[uid] = []
        return queued

    def binding(self, uid: str) -> None:
        """Mark a Pod as binding. Events no longer need to be tracked for it."""
        self._in_flight.pop(uid, None)
        self._binding.add(uid)

    def done(self, uid: str) -> None:
        self._in_flight.pop(uid, None)
        self._binding.discard(uid)

    def put_back(self, queued: QueuedPod, refused_by: frozenset[str]) -> None:
        """Requeue a Pod after a failed attempt. `refused_by` is empty after an error."""
        uid = queued.info.uid
        if uid not in self._in_flight and uid not in self._binding:
            return  # deleted during the attempt
        meanwhile = self._in_flight.pop(uid, ())
        self._binding.discard(uid)
        queued.refused_by, queued.since = refused_by, self._clock()
        self._pods[uid] = queued
        if refused_by:
            queued.refusals += 1
            queued.errors = 0
        else:
            queued.errors += 1
        if not refused_by or any(self._hint(queued.info, refused_by, event) for event in meanwhile):
            self._retry(queued)
        else:
            self._add_unschedulable(queued)

    def announce(self, event: ClusterEvent) -> None:
        """Retry the unschedulable Pods that an event may help."""
        for meanwhile in self._in_flight.values():
            meanwhile.append(event)
        if event.claim is not None:
            for uid in list(self._claimants.get(event.claim, ())):
                self.announce_to(uid, event)
            return
        for waiting in list(self._kinds.values()):
            first = next(iter(waiting.values()))
            if self._hint(first.info, first.refused_by, event):
                for queued in list(waiting.values()):
                    self._remove_unschedulable(queued.info.uid)
                    self._retry(queued)

    def announce_to(self, uid: str, event: ClusterEvent) -> None:
        """Retry one unschedulable Pod if the event may help it."""
        queued = self._pods.get(uid)
        if queued is not None and uid in self._unschedulable and self._hint(queued.info, queued.refused_by, event):
            self._remove_unschedulable(uid)
            self._retry(queued)

    def recheck_gated(self) -> None:
        """Re-evaluate all gated Pods."""
        for uid in list(self._gated):
            self._gated.discard(uid)
            self._retry(self._pods[uid])

    def retry(self, uid: str) -> None:
        """Retry an unschedulable Pod unconditionally."""
        queued = self._pods.get(uid)
        if queued is not None and uid in self._unschedulable:
            self._remove_unschedulable(uid)
            self._retry(queued)

    def hold(self, uid: str) -> None:
        """Keep a Pod out of the active queue until `release`, while its preemption runs."""
        self._held.add(uid)

    def release(self, uid: str) -> None:
        self._held.discard(uid)
        if uid in self._gated:
            self._gated.discard(uid)
            self._retry(self._pods[uid])

    # --- sub-queues ---

    def _add_unschedulable(self, queued: QueuedPod) -> None:
        uid = queued.info.uid
        kind = self._unschedulable[uid] = queued.kind
        self._kinds.setdefault(kind, {})[uid] = queued
        if queued.info.shape.has_disks:
            for claim in claim_keys(queued.info.pod):
                self._claimants.setdefault(claim, set()).add(uid)

    def _remove_unschedulable(self, uid: str) -> None:
        kind = self._unschedulable.pop(uid, None)
        if kind is None:
            return
        info = self._kinds[kind].pop(uid).info
        if not self._kinds[kind]:
            del self._kinds[kind]
        if info.shape.has_disks:
            for claim in claim_keys(info.pod):
                claimants = self._claimants.get(claim, set())
                claimants.discard(uid)
                if not claimants:
                    self._claimants.pop(claim, None)

    def _is_gated(self, queued: QueuedPod) -> bool:
        uid = queued.info.uid
        if uid not in self._held and not self._gate(queued.info):
            return False
        self._gated.add(uid)
        return True

    def _activate(self, queued: QueuedPod) -> None:
        if self._is_gated(queued):
            return
        queued.due = 0.0
        info = queued.info
        heapq.heappush(self._active, (-info.priority, queued.since, next(self._count), info.uid))
        self._wake.set()

    def _retry(self, queued: QueuedPod) -> None:
        """Activate a Pod when its backoff ends, which may be now."""
        count = queued.errors or queued.refusals
        due = queued.since + backoff_delay(count, self._first_backoff, self._last_backoff) if count else 0.0
        if due <= self._clock():
            self._activate(queued)
        elif not self._is_gated(queued):
            queued.due = due
            heap = self._after_error if queued.errors else self._backoff
            heapq.heappush(heap, (due, -queued.info.priority, next(self._count), queued.info.uid))
            self._wake.set()

    def _is_backing_off(self, entry: _Backoff) -> bool:
        queued = self._pods.get(entry[3])
        return queued is not None and queued.due == entry[0]

    def _end_backoffs(self, now: float) -> None:
        for heap in (self._backoff, self._after_error):
            while heap and (heap[0][0] <= now or not self._is_backing_off(heap[0])):
                entry = heapq.heappop(heap)
                if self._is_backing_off(entry):
                    self._activate(self._pods[entry[3]])

    def _sweep(self, now: float) -> None:
        """Retry Pods that have waited too long for an event. Runs every SWEEP_INTERVAL."""
        if now - self._swept < SWEEP_INTERVAL:
            return
        self._swept = now
        for uid in [uid for uid in self._unschedulable if now - self._pods[uid].since >= MAX_UNSCHEDULABLE]:
            self.retry(uid)

    def _until_next(self) -> float:
        """Return the seconds until the next backoff ends, at most 30."""
        due = self._after_error[0][0] - self._clock() if self._after_error else 30.0
        return min(max(due, 0.0), 30.0)
