"""
Execute a preemption: mark and delete the victims while the preempting Pod waits.

Source: kube-scheduler, framework/preemption/executor.go.
"""

import asyncio
import logging
import weakref

from cluster.api import resources
from cluster.client.events import EventRecorder
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.conditions import no_longer_nominated, preempted
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.preemption import Preemption
from cluster.scheduler.queue import SchedulingQueue

log = logging.getLogger(__name__)


class StatusWriter:
    """Patches Pod statuses with bounded concurrency, preserving the call order for each Pod."""

    def __init__(self, client: ApiClient, slots: asyncio.Semaphore) -> None:
        self._client, self._slots = client, slots
        self._locks: weakref.WeakValueDictionary[str, asyncio.Lock] = weakref.WeakValueDictionary()
        """One lock per Pod UID."""

    async def patch(self, pod: PodInfo, patch: Object | None) -> None:
        """Apply a status patch, if any. Raises ApiError, except for a deleted Pod."""
        if patch is None:
            return
        key = pod.key
        try:
            async with self._locks.setdefault(pod.uid, asyncio.Lock()), self._slots:
                await self._client.patch(
                    resources.PODS,
                    key.name,
                    patch,
                    namespace=key.namespace,
                    patch_type="strategic",
                    subresource="status",
                )
        except NotFound:
            return

    async def report(self, pod: PodInfo, patch: Object | None) -> None:
        """Like `patch`, but log failures instead of raising."""
        try:
            await self.patch(pod, patch)
        except ApiError as error:
            log.warning("cannot update the status of %s: %s", pod.key, error)


class Evictions:
    def __init__(self, client: ApiClient, state: ClusterState, queue: SchedulingQueue, status: StatusWriter) -> None:
        self._client, self._state, self._queue, self._status = client, state, queue, status

    async def evict(self, pod: PodInfo, preemption: Preemption, events: EventRecorder, scheduler_name: str) -> None:
        """Evict the victims. The queue holds the Pod until just before the last victim is deleted."""
        node_name = preemption.node_name
        try:
            await self._clear_lower_nominations(pod, node_name)
            leaving = [victim for victim in preemption.victims if not victim.terminating]
            await asyncio.gather(
                *(self._preempt(victim, pod, node_name, events, scheduler_name) for victim in leaving[:-1])
            )
            self._queue.release(pod.uid)  # first, because the last victim's deletion requeues the Pod
            for victim in leaving[-1:]:
                await self._preempt(victim, pod, node_name, events, scheduler_name)
        except ApiError as error:
            log.warning("preemption for %s on %s failed, retrying: %s", pod.key, node_name, error)
            self._queue.release(pod.uid)
            self._queue.retry(pod.uid)

    async def _clear_lower_nominations(self, pod: PodInfo, node_name: str) -> None:
        """Clear the nominations of lower-priority Pods on this Node and requeue them."""
        for lesser in list(self._state.nominated_on.get(node_name, {}).values()):
            if lesser.priority < pod.priority:
                self._state.forget_nomination(lesser.uid)
                self._queue.retry(lesser.uid)
                await self._status.report(lesser, no_longer_nominated(lesser.pod))

    async def _preempt(
        self, victim: PodInfo, pod: PodInfo, node_name: str, events: EventRecorder, scheduler_name: str
    ) -> None:
        await self._status.patch(victim, preempted(victim.pod, scheduler_name))
        key = victim.key
        try:
            await self._client.delete(
                resources.PODS, key.name, namespace=key.namespace, options={"preconditions": {"uid": victim.uid}}
            )
        except (NotFound, Conflict):
            return  # already deleted or replaced
        message = f"Preempted by pod {pod.uid} on node {node_name}"
        events.record(victim.pod, "Normal", "Preempted", message, action="Preempting")
