"""
The controller of ProtectedApplications: decides for all namespaces of an application, and stores that in one write.

It is the only writer of the states. The placement controller reads them, and tells the members.
See federation/decisions/0058-protected-applications.md.
"""

from collections.abc import Mapping, Sequence

from cluster.client.controller import Requeue, run_workers
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object
from federation.api.records.application import StoredPart
from federation.api.records.state import DataState
from federation.applications.controller.automatic_operations import AutomaticOperations
from federation.applications.controller.decision import decide, frozen
from federation.applications.controller.progress_plans import ProgressPlans
from federation.applications.decisions.situation import Known
from federation.applications.state.data import ApplicationData
from federation.applications.state.queue import Call
from federation.applications.status.conditions import application_status

WORKERS = 8
UNSETTLED_SECONDS = 2.0
"""Seconds between decisions while the cluster with the data is not healthy, or the application is starting."""
SETTLED_SECONDS = 10.0
"""Seconds between decisions otherwise. A copy or a backup can become too old without any event."""
_BUSY_SECONDS = 0.05


class ApplicationController:
    """Call `run` in a task. The placement controller starts the caches in `data`."""

    def __init__(self, client: ApiClient, data: ApplicationData) -> None:
        self._data, self._store, self._progress = data, data.applications, ProgressPlans()
        self._operations = AutomaticOperations(client, data.operations)
        self._deciding: set[Key] = set()

    async def run(self) -> None:
        await self._data.started.wait()
        await run_workers("protected-applications", self._data.queue.keys, self._reconcile, workers=WORKERS)

    async def _reconcile(self, key: Key) -> Requeue | None:
        """Decide for the application of a BackupSchedule. The key may also be that of a ProtectedApplication."""
        schedules = self._data.application_of(key)
        if schedules and key != schedules[0]:  # one key for each application, so that the queue merges its events
            self._data.queue.keys.add(schedules[0])
            await self._clean_up(key, schedules)
            return None
        if not self._deciding.isdisjoint(schedules):  # it has just joined or left a group
            return Requeue(_BUSY_SECONDS)
        calls = self._data.queue.calls_for(schedules or [key])
        if not calls and len(schedules) == 1 and (seconds := self._progress.delay(self._data, key)) is not None:
            return Requeue(seconds)
        self._deciding.update(schedules)
        try:
            again = await self._decide(schedules, calls) if schedules else None
        finally:
            self._deciding.difference_update(schedules)
        for call in calls:
            if not call.done.done():
                call.done.set_result(None)
        await self._clean_up(key, schedules)
        return again

    async def _decide(self, schedules: Sequence[Key], calls: Sequence[Call]) -> Requeue:
        """The write depends on the version that the decision has read, so nothing is awaited before both are known."""
        data, home = self._data, self._data.home_for(schedules)
        stored, placed = self._store.get(home), {key: data.stored_part(key) for key in schedules}
        before = {key: part.state for key, part in placed.items()}
        for call in calls:
            before[call.schedule] = (call.correction or _unchanged)(before[call.schedule])
        parts = data.gather(before)
        fault = data.policy_of(schedules[0]).fault
        states, requests = frozen(parts[0].state, fault) if fault else decide(parts)
        after = {
            key: StoredPart(home, state, old.since, old.handovers + (self._store.parts_in(home).get(key) is not old))
            for (key, old), state in zip(placed.items(), states, strict=True)
        }
        status = self._status(home, after)
        for request in requests:
            await self._operations.create(request)
        if stored is None or status != stored.get("status"):
            await self._store.write(home, stored, status)
        for key, part in after.items():
            await self._operations.clean_up(key, part.state)
        is_settled = all(_is_settled(Known(state, each.situation)) for state, each in zip(states, parts, strict=True))
        return Requeue(SETTLED_SECONDS if is_settled else UNSETTLED_SECONDS)

    def _status(self, home: Key, own: Mapping[Key, StoredPart]) -> Object:
        """Return the status with an application's parts. One that has left it stays until its new object has it."""
        stored, data = self._store.get(home), self._data
        staying = {key: part for key, part in self._store.parts_in(home).items() if data.counts(key, part)}
        return application_status(stored, {**staying, **own}, own.keys(), data.clusters.list(), data.now())

    async def _clean_up(self, key: Key, schedules: Sequence[Key]) -> None:
        """Empty the object with this key if it describes no application, and delete it unless a user has written it."""
        stored = self._store.get(key)
        if stored is None or (schedules and self._data.home_for(schedules) == key):
            return
        if any(self._data.counts(*entry) for entry in self._store.parts_in(key).items()):
            return  # the write that takes the last one over enqueues this key
        if not stored.get("spec"):
            await self._store.delete(stored)
        elif (status := self._status(key, {})) != stored.get("status"):
            await self._store.write(key, stored, status)


def _unchanged(state: DataState) -> DataState:
    return state


def _is_settled(part: Known) -> bool:
    state, situation = part
    follows_reports = state.replicas or state.stale_claims or (state.measurements and state.measurements.down_since)
    return state.cluster in situation.healthy and not (follows_reports or state.dead_nodes or state.outage)
