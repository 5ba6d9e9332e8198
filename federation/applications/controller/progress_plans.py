"""Combines the decisions that would only show the progress of a failover, while many applications leave a lost site."""

from cluster.clock import monotonic
from cluster.machinery.objects import Key
from federation.applications.decisions.pacing import has_carried_out, shared_pause
from federation.applications.fencing.caches import schedule_ref
from federation.applications.state.data import ApplicationData


class ProgressPlans:
    def __init__(self) -> None:
        self._due: dict[Key, float] = {}

    def delay(self, data: ApplicationData, schedule: Key) -> float | None:
        """Return the seconds for which the BackupSchedule's next decision waits, or None if it is due."""
        operations, now, due = data.operations.on(schedule_ref(schedule)), monotonic(), self._due.pop(schedule, None)
        if not len(data.operations):
            self._due.clear()  # a schedule may have been deleted while it waited
        if len(operations) != 1 or not has_carried_out(state := data.stored_part(schedule).state, operations[0]):
            return None
        source = data.fleet.members.get(operations[0].status.source or state.cluster)
        due = due or now + shared_pause(len(data.operations))
        if source is None or source.reachable or due < now + 0.01:
            return None
        self._due[schedule] = due
        return due - now
