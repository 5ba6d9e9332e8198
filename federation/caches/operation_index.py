"""The unfinished DataOperations, as each namespace of their application sees them."""

from collections.abc import Callable

from cluster.backups.kinds import SCHEDULES
from cluster.client.informer import Informer
from cluster.machinery.objects import Object
from federation.api.refs import Ref
from federation.failover.records.operation import Operation, Type, operation_of


class OperationIndex:
    def __init__(self, operations: Informer | None) -> None:
        self._informer = operations
        self._unfinished: dict[str, dict[str, Operation]] = {}

    def __len__(self) -> int:
        """Return the number of namespaces that have an unfinished operation."""
        return len(self._unfinished)

    async def start(self, enqueue: Callable[[Ref], None]) -> None:
        """Wait for the informer, and then enqueue every object that an operation names or has named."""

        def changed(old: Object | None, new: Object | None) -> None:
            before, after = (operation_of(stored).parts() if stored else [] for stored in (old, new))
            for part in before:
                self._unfinished.get(part.namespace, {}).pop(part.uid, None)
                if not self._unfinished.get(part.namespace):
                    self._unfinished.pop(part.namespace, None)
            for part in after:
                if part.status.result is None:
                    self._unfinished.setdefault(part.namespace, {}).setdefault(part.uid, part)
            for ref in {ref for part in (*before, *after) for ref in _named(part)}:
                enqueue(ref)

        if self._informer is not None:
            await self._informer.wait_synced()
            self._informer.add_handler(lambda new: changed(None, new), changed, lambda old: changed(old, None))

    def on(self, schedule: Ref) -> list[Operation]:
        """Return the operations that name the BackupSchedule, the oldest first."""
        named = (op for op in self._unfinished.get(schedule.namespace, {}).values() if schedule in _named(op))
        return sorted(named, key=lambda operation: (operation.status.start_time, operation.uid))

    def ended_on(self, schedule: Ref) -> list[Operation]:
        """Return the operations on the BackupSchedule that have ended, the last one last."""
        stored = self._informer.list(schedule.namespace) if self._informer is not None else ()
        own = (operation_of(entry) for entry in stored if entry["spec"].get("schedule") == schedule.name)
        ended = (
            operation
            for operation in own
            if operation.status.result is not None and operation.spec.type != Type.PREVIEW
        )
        return sorted(ended, key=lambda operation: (operation.status.completion_time, operation.status.start_time))

    def in_namespace(self, namespace: str) -> list[Operation]:
        return list(self._unfinished.get(namespace, {}).values())


def _named(operation: Operation) -> list[Ref]:
    order, namespace = operation.status.order, operation.namespace
    schedules = () if operation.spec.type == Type.PREVIEW else filter(None, (operation.spec.schedule, *order.schedules))
    return [
        *(Ref(SCHEDULES.group, SCHEDULES.kind, namespace, name) for name in schedules),
        *(Ref(stop.group, stop.kind, namespace, stop.name) for stop in order.stopped),
    ]
