"""Creates the DataOperations that Placements ask for, and deletes the oldest of them that have ended."""

import contextlib

from cluster.client.controller import Controller
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object, labels_of, name_of
from cluster.machinery.status_errors import AlreadyExists, NotFound
from federation.api.resources import DATA_OPERATIONS
from federation.failover.applications.data import ApplicationData
from federation.failover.records.operation import Type
from federation.failover.records.state import Request

AUTOMATIC = "federation.hanse.io/automatic"
"""Label of the operations that the federation created for a loss or an annotation."""
KEPT = 20
"""The number of those that are kept for each BackupSchedule after their end."""


class RequestController:
    """Call `run` in a task. The caller runs the informer."""

    def __init__(self, client: ApiClient, data: ApplicationData, operations: Informer) -> None:
        self._client, self._data, self._operations = client, data, operations
        self._controller = Controller("data-requests", self._reconcile, workers=2)

    async def run(self) -> None:
        self._data.store.placements.add_handler(self._on_placement, lambda _, new: self._on_placement(new))
        await self._controller.run()

    def _on_placement(self, placement: Object) -> None:
        if "data" in (spec := placement["spec"]):
            self._controller.queue.add(Key(spec["template"]["namespace"], spec["template"]["name"]))

    async def _reconcile(self, key: Key) -> None:
        if (state := self._data.state_of(key)) is None:
            return
        if state.request is not None and self._operations.get(Key(key.namespace, state.request.name)) is None:
            with contextlib.suppress(AlreadyExists):
                await self._client.create(DATA_OPERATIONS, _operation(key, state.request))
        own = [
            operation
            for operation in self._operations.list(key.namespace)
            if AUTOMATIC in labels_of(operation) and operation["spec"].get("schedule") == key.name
        ]
        ended = [operation for operation in own if "result" in (operation.get("status") or {})]
        unwanted = sorted(ended, key=lambda operation: operation["status"]["completionTime"])[:-KEPT]
        with contextlib.suppress(NotFound):
            for operation in unwanted:
                await self._client.delete(DATA_OPERATIONS, name_of(operation), namespace=key.namespace)
            for operation in own if not state.restore_in else ():  # removing the annotation cancels its restore
                if operation["spec"]["type"] == Type.RESTORE and operation not in ended:
                    patch = {"spec": {"cancel": "Rollback"}}
                    await self._client.patch(DATA_OPERATIONS, name_of(operation), patch, namespace=key.namespace)


def _operation(schedule: Key, request: Request) -> Object:
    spec: Object = {"type": request.type, "schedule": schedule.name, "replaces": [request.replaces]}
    spec |= ({"to": request.cluster} if request.cluster else {}) | ({"force": True} if request.force else {})
    spec |= {"group": [part.as_json() for part in request.group]} if request.group else {}
    metadata = {"name": request.name, "namespace": schedule.namespace, "labels": {AUTOMATIC: "true"}}
    return {"apiVersion": DATA_OPERATIONS.api_version, "kind": DATA_OPERATIONS.kind, "metadata": metadata, "spec": spec}
