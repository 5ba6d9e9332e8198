"""The unfinished DataOperations, as each namespace of their application sees them."""

from collections.abc import Callable

from cluster.client.informer import Informer
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Object
from federation.api.records.operation import Operation, Type, operation_of
from federation.api.refs import Ref


class OperationIndex:
    def __init__(self, operations: Informer | None) -> None:
        self._informer = operations
        self._unfinished: dict[str, dict[str, Operation]] = {}
        self._newest: dict[str, tuple[int, list[Operation]]] = {}
        """The resourceVersion and the parts of each operation, by its UID."""
        self._enqueue: Callable[[Ref], None] = lambda _: None

    def __len__(self) -> int:
        """Return the number of namespaces that have an unfinished operation."""
        return len(self._unfinished)

    async def start(self, enqueue: Callable[[Ref], None]) -> None:
        """Wait for the informer, and then enqueue every object that an operation names or has named."""
        self._enqueue = enqueue
        if self._informer is not None:
            await self._informer.wait_synced()
            self._informer.add_handler(self._replace, self._on_update, self._remove)

    def take_newer(self, stored: Object) -> None:
        """Take the response to a write, so that the next decision need not wait for the watch."""
        known = self._newest.get(stored["metadata"]["uid"])
        if known is not None and known[0] < _version(stored):
            self._replace(stored)

    def _on_update(self, old: Object, new: Object) -> None:
        """An event can be older than a response. One that ends an operation counts again, for `ended_on`."""
        if is_replaced := old["metadata"]["uid"] != new["metadata"]["uid"] or _version(new) < _version(old):
            self._remove(old)  # the store may have been restored
        if is_replaced or "result" in (new.get("status") or {}):
            self._replace(new)
        else:
            self.take_newer(new)

    def _remove(self, stored: Object) -> None:
        for part in self._newest.pop(stored["metadata"]["uid"], (0, []))[1]:
            self._unfinished.get(part.namespace, {}).pop(part.uid, None)
            if not self._unfinished.get(part.namespace):
                self._unfinished.pop(part.namespace, None)
            for ref in _named(part):
                self._enqueue(ref)

    def _replace(self, stored: Object) -> None:
        self._remove(stored)
        parts = operation_of(stored).parts()
        self._newest[stored["metadata"]["uid"]] = _version(stored), parts
        for part in parts:
            if part.status.result is None:
                self._unfinished.setdefault(part.namespace, {}).setdefault(part.uid, part)
            for ref in _named(part):
                self._enqueue(ref)

    def stored_in(self, namespace: str) -> list[Object]:
        """Return the finished and unfinished objects of a namespace."""
        return self._informer.list(namespace) if self._informer is not None else []

    def on(self, schedule: Ref) -> list[Operation]:
        """Return the operations that name the BackupSchedule, the oldest first."""
        named = (op for op in self._unfinished.get(schedule.namespace, {}).values() if schedule in _named(op))
        return sorted(named, key=lambda operation: (operation.status.start_time, operation.uid))

    def ended_on(self, schedule: Ref) -> list[Operation]:
        """Return the operations on the BackupSchedule that have ended, the last one last."""
        stored = self.stored_in(schedule.namespace)
        own = (operation_of(entry) for entry in stored if entry["spec"].get("schedule") == schedule.name)
        ended = (
            operation
            for operation in own
            if operation.status.result is not None and operation.spec.type != Type.PREVIEW
        )
        return sorted(ended, key=lambda operation: (operation.status.completion_time, operation.status.start_time))

    def in_namespace(self, namespace: str) -> list[Operation]:
        return list(self._unfinished.get(namespace, {}).values())


def _version(stored: Object) -> int:
    return int(stored["metadata"]["resourceVersion"])


def _named(operation: Operation) -> list[Ref]:
    order, namespace = operation.status.order, operation.namespace
    schedules = () if operation.spec.type == Type.PREVIEW else filter(None, (operation.spec.schedule, *order.schedules))
    return [
        *(Ref(SCHEDULES.group, SCHEDULES.kind, namespace, name) for name in schedules),
        *(Ref(stop.group, stop.kind, namespace, stop.name) for stop in (*order.stopped, *order.handed_over)),
    ]
