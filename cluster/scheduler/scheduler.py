"""
The scheduler's main loop: runs the scheduling cycle for every pending Pod.

The cycle does no I/O. Bindings, conditions, evictions and Events are written concurrently, so a slow API response
delays one Pod rather than the queue.
"""

import asyncio
import functools
import logging
import time
from collections.abc import Coroutine, Sequence
from typing import Any

from cluster.client.events import EventRecorder
from cluster.client.informer import Informer
from cluster.client.metrics import Counter, Gauge, Histogram
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, Conflict, NotFound, ServiceUnavailable
from cluster.scheduler.bind import bind_pod
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.conditions import SCHEDULER_ERROR, not_scheduled
from cluster.scheduler.configuration import Configuration
from cluster.scheduler.cycle import Cycle, Unschedulable
from cluster.scheduler.devices import binding_conditions
from cluster.scheduler.devices.dynamic_resources import Reservation
from cluster.scheduler.devices.pre_bind import DeviceBinder, DevicesNotReady
from cluster.scheduler.event_handlers import EventHandlers
from cluster.scheduler.evictions import Evictions, StatusWriter
from cluster.scheduler.plugins.default_selector import DefaultSelectors
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.preemption import Preemption
from cluster.scheduler.queue import QueuedPod, SchedulingQueue
from cluster.scheduler.queueing_hints import Hints
from cluster.scheduler.volumes.free_volumes import AssumedBinding
from cluster.scheduler.volumes.pre_bind import NotBound, VolumeBinder
from cluster.scheduler.watches import Watches

log = logging.getLogger(__name__)

CONCURRENT_BINDINGS = 16
"""Concurrent bindings. Each needs its own connection, which is expensive to establish."""
SECONDS_PER_YIELD = 0.1
CYCLES_PER_YIELD = 16
"""Pods scheduled before yielding to the event loop."""

ATTEMPTS = Counter(
    "scheduler_schedule_attempts_total", "Number of attempts to schedule Pods, by result.", ("result", "profile")
)
DURATION = Histogram(
    "scheduler_scheduling_attempt_duration_seconds", "Scheduling attempt latency in seconds.", ("result", "profile")
)
ALGORITHM = Histogram("scheduler_scheduling_algorithm_duration_seconds", "Node selection latency in seconds.")
VOLUMES = Histogram(
    "scheduler_volume_scheduling_duration_seconds", "Seconds until the volumes of a Pod were bound.", ("operation",)
)
END_TO_END = Histogram(
    "scheduler_pod_scheduling_sli_duration_seconds",
    "Seconds from a Pod's first time in the queue until it was bound.",
    ("attempts",),
    (0.01, 0.02, 0.04, 0.08, 0.16, 0.32, 0.64, 1.28, 2.56, 5.12, 10.24, 20.48, 40.96, 81.92, 163.84, 327.68),
)
PENDING = Gauge("scheduler_pending_pods", "Number of pending Pods, by queue.", ("queue",))


class Scheduler:
    def __init__(
        self, client: ApiClient, configuration: Configuration | None = None, pods: Informer | None = None
    ) -> None:
        """`pods` is an informer of the Pods that have not finished, to run instead of a new one."""
        configuration = configuration or Configuration()
        self._client = client
        self.state = ClusterState()
        self._watches = Watches(client, pods)
        selectors, claims = DefaultSelectors(), self._watches.claims()
        self._devices, self._volumes = self._watches.devices(), self._watches.pod_volumes(self.state)
        self._binder = VolumeBinder(client, self._watches.volume_claims.get, self._watches.volumes.get)
        self._device_binder = DeviceBinder(client, self._watches.resource_claims, self._devices)
        self._cycles = {
            profile.name: Cycle(self.state, profile, selectors, claims, devices=self._devices, volumes=self._volumes)
            for profile in configuration.profiles
        }
        self._profiles = {profile.name: profile for profile in configuration.profiles}
        self._events = {name: EventRecorder(client, name) for name in self._cycles}
        self.queue = SchedulingQueue(
            hint=Hints(self.state, self._cycles).helps,
            gate=lambda pod: self._handlers.gate(pod),
            first_backoff=configuration.first_backoff,
            last_backoff=configuration.last_backoff,
        )
        self._handlers = EventHandlers(self._watches, self.state, selectors, self.queue, self._cycles, self._binder)
        self._slots = asyncio.Semaphore(CONCURRENT_BINDINGS)
        self._status = StatusWriter(client, self._slots)
        self._evictions = Evictions(client, self.state, self.queue, self._status)
        self._tasks = asyncio.TaskGroup()
        for part in ("active", "backoff", "unschedulable", "gated"):
            PENDING.set_function(functools.partial(self._pending, part), part)

    async def run(self) -> None:
        """Schedule until cancelled."""
        informers = self._watches.all()
        async with self._tasks as tasks:
            for name, informer in informers.items():
                tasks.create_task(informer.run(), name=f"informer of {name}")
            for name, events in self._events.items():
                tasks.create_task(events.run(), name=f"events of {name}")
            for informer in informers.values():
                await informer.wait_synced()
            log.info("scheduling: %d nodes, %d pending pods", len(self.state.ready), len(self.queue))
            tasks.create_task(self._schedule(), name="scheduling")

    def _pending(self, part: str) -> float:
        return float(self.queue.counts()[part])

    # --- deciding ------------------------------------------------------------------------------------------

    async def _schedule(self) -> None:
        while True:
            queued: QueuedPod | None = await self.queue.pop()
            turn_ends = monotonic() + SECONDS_PER_YIELD
            for _ in range(CYCLES_PER_YIELD):
                if queued is None or monotonic() >= turn_ends:
                    break
                self._schedule_one(queued)
                queued = self.queue.pop_now()
            if queued is not None:
                self._schedule_one(queued)
            await asyncio.sleep(0)

    def _schedule_one(self, queued: QueuedPod) -> None:
        pod = queued.info
        name = str(pod.pod["spec"].get("schedulerName"))
        started = time.perf_counter()
        try:
            if abandoned := self._devices.abandoned_claims(pod, self._profiles[name].device_timeout):
                self.queue.binding(pod.uid)
                self._start(self._release_devices(queued, name, abandoned))
                return
            node_name = self._cycles[name].choose(pod)
            ALGORITHM.observe(time.perf_counter() - started)
            claimed: Sequence[Reservation] = ()
            if "DynamicResources" in self._profiles[name].filters and self._devices.concerns(pod):
                claimed = self._devices.reserve(pod, self.state.ready[node_name])
            promised: Sequence[AssumedBinding] = ()
            if pod.shape.has_disks and "VolumeBinding" in self._profiles[name].filters:
                promised = self._volumes.reserve(pod, self.state.ready[node_name])
        except Unschedulable as why:
            result = "unschedulable"
            try:
                self._unschedulable(queued, name, why)
            except Exception as error:
                log.exception("preemption for %s failed", pod.key)
                self._failed(queued, name, f"{type(error).__name__}: {error}")
        except Exception as error:
            # One unparsable Pod, such as one with an unknown rule, must not stop the scheduler.
            log.exception("%s cannot be scheduled", pod.key)
            result = "error"
            self._failed(queued, name, f"{type(error).__name__}: {error}")
        else:
            result = "scheduled"
            self.state.assume(pod, node_name)
            self.queue.binding(pod.uid)
            self._start(self._bind(queued, name, node_name, claimed, promised))
        ATTEMPTS.inc(result, name)
        DURATION.observe(time.perf_counter() - started, result, name)

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        self._tasks.create_task(work)

    async def _bind(
        self,
        queued: QueuedPod,
        name: str,
        node_name: str,
        claimed: Sequence[Reservation],
        promised: Sequence[AssumedBinding],
    ) -> None:
        pod = queued.info
        try:
            if promised:
                await self._bind_volumes(pod, name, node_name, promised)
            if claimed:
                await self._bind_devices(pod, name, node_name, claimed)
            async with self._slots:
                await bind_pod(self._client, pod, node_name)
        except DevicesNotReady as error:
            self._handle_bind_failure(queued, name, f'running PreBind plugin "DynamicResources": {error}')
        except NotBound as error:
            log.info("%s is not bound to %s: %s", pod.key, node_name, error)
            self._handle_bind_failure(queued, name, f'running PreBind plugin "VolumeBinding": {error}')
        except (Conflict, NotFound) as gone:
            log.info("%s is not bound to %s: %s", pod.key, node_name, gone)
            self._handle_bind_failure(queued, name, "")
        except ServiceUnavailable as error:  # a status update would fail too
            log.warning("%s could not be bound to %s, trying again: %s", pod.key, node_name, error)
            self._handle_bind_failure(queued, name, "")
        except ApiError as error:
            log.warning("%s could not be bound to %s, trying again: %s", pod.key, node_name, error)
            self._handle_bind_failure(queued, name, f'running Bind plugin "DefaultBinder": {error}')
        except Exception as error:
            log.exception("%s could not be bound to %s, trying again", pod.key, node_name)
            self._handle_bind_failure(queued, name, f"{type(error).__name__}: {error}")
        else:
            self.queue.done(pod.uid)
            END_TO_END.observe(monotonic() - queued.first, str(queued.attempts))
            message = f"Successfully assigned {pod.key} to {node_name}"
            self._events[name].record(pod.pod, "Normal", "Scheduled", message, action="Binding")

    async def _bind_devices(self, pod: PodInfo, name: str, node_name: str, claimed: Sequence[Reservation]) -> None:
        """Write the Pod's claims and wait until their devices are ready. Raises DevicesNotReady or ApiError."""
        async with self._slots:
            claims = [await self._device_binder.write(pod, reservation) for reservation in claimed]
        if not all(map(binding_conditions.is_ready, claims)):
            message = f"waiting for binding conditions for device on node {node_name}"
            self._events[name].record(pod.pod, "Normal", "BindingConditionsPending", message, action="Scheduling")
            timeout = self._profiles[name].device_timeout
            await self._device_binder.wait(pod, claims, timeout, lambda: self._is_pending(pod))

    async def _release_devices(self, queued: QueuedPod, name: str, claims: Sequence[Object]) -> None:
        """Release the claims of a failed attempt, and requeue the Pod."""
        message = f"releasing the devices of {', '.join(claim['metadata']['name'] for claim in claims)}"
        try:
            async with self._slots:
                await self._device_binder.release(queued.info, claims)
        except ApiError as error:
            message += f": {error}"
        self._handle_bind_failure(queued, name, f"device binding did not complete, {message}")

    async def _bind_volumes(self, pod: PodInfo, name: str, node_name: str, promised: Sequence[AssumedBinding]) -> None:
        """Bind the Pod's volumes, keeping them reserved until written. Raises NotBound or ApiError."""
        began = time.perf_counter()
        try:
            await self._binder.bind(
                pod,
                self.state.nodes[node_name],
                promised,
                is_wanted=lambda: self._is_pending(pod),
                slot=self._slots,
                seconds=self._profiles[name].bind_timeout,
            )
        finally:
            VOLUMES.observe(time.perf_counter() - began, "bind")
            self._volumes.forget(pod, promised)

    def _handle_bind_failure(self, queued: QueuedPod, name: str, error: str) -> None:
        """Handle a failed binding: free the Node's resources and requeue the Pod if it is still pending."""
        pod = queued.info
        freed = self.state.forget(pod.uid)
        self._devices.forget(pod)
        if not self._is_pending(pod):
            self.queue.done(pod.uid)
        elif error:
            self._failed(queued, name, error)
        else:
            self.queue.put_back(queued, frozenset())
        if freed:
            self._handlers.left(pod, freed)

    def _is_pending(self, pod: PodInfo) -> bool:
        """Return whether the Pod is still pending, according to the informer cache."""
        current = self._handlers.current(pod.key)
        return (
            current is not None
            and current["metadata"]["uid"] == pod.uid
            and not current["spec"].get("nodeName")
            and not current["metadata"].get("deletionTimestamp")
        )

    def _failed(self, queued: QueuedPod, name: str, message: str) -> None:
        """Report and requeue a Pod after an error, as opposed to a rejection."""
        pod = queued.info
        self.state.forget_nomination(pod.uid)
        self._events[name].record(pod.pod, "Warning", "FailedScheduling", message, action="Scheduling")
        self._start(self._status.report(pod, not_scheduled(pod.pod, message, "", SCHEDULER_ERROR)))
        self.queue.put_back(queued, frozenset())

    def _unschedulable(self, queued: QueuedPod, name: str, failure: Unschedulable) -> None:
        pod = queued.info
        message, cause = str(failure), self._cycles[name].obstacle(pod, failure)
        nominated: str | None = None
        """None leaves the nomination unchanged."""
        if not failure.node_count:
            nominated = ""
        elif failure.reason and "DynamicResources" not in failure.plugins:
            # Upstream's wording for a Pod that was rejected before its resource claims were checked.
            message += " not found"
        else:
            outcome = self._preempt(pod, name)
            if isinstance(outcome, Preemption):
                nominated = outcome.node_name
                self.state.nominate(pod, nominated)
                self.queue.hold(pod.uid)
                self._start(self._evictions.evict(pod, outcome, self._events[name], name))
            else:
                text, nominated = outcome
                claims = "still not schedulable" if self._devices.concerns(pod) else "no new claims to deallocate"
                message += f" {claims}, preemption: {text}" if text else f" {claims}"
        if nominated == "":
            self.state.forget_nomination(pod.uid)
        self._events[name].record(pod.pod, "Warning", "FailedScheduling", message, action="Scheduling", cause=cause)
        patch = not_scheduled(pod.pod, message, nominated)
        if patch is not None:
            self._start(self._status.report(pod, patch))
        self.queue.put_back(queued, failure.plugins)

    def _preempt(self, pod: PodInfo, name: str) -> Preemption | tuple[str, str | None]:
        """Return a preemption plan, or a message and the new nomination ("" to clear it, None to keep it)."""
        if not self._profiles[name].preempts:
            return "", None
        cycle = self._cycles[name]
        ineligible = cycle.ineligible_to_preempt(pod)
        if ineligible:
            return ineligible, None
        plan = cycle.preempt(pod, self._handlers.budgets())
        return plan if isinstance(plan, Preemption) else (plan, "")
