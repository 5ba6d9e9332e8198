"""Creates the DataOperations for a loss or an annotation, and deletes the oldest of them that have ended."""

import contextlib

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, labels_of, name_of
from cluster.machinery.status_errors import AlreadyExists, NotFound, Timeout
from cluster.waiting import Wait
from federation.api.records.operation import Type
from federation.api.records.requests import AUTOMATIC, Request
from federation.api.records.state import DataState
from federation.api.resources import DATA_OPERATIONS
from federation.caches.operation_index import OperationIndex

KEPT = 20
"""The number of those that are kept for each BackupSchedule after their end."""
_WATCH_SECONDS, _POLL_SECONDS = 10.0, 0.02


class AutomaticOperations:
    """Methods raise ApiError."""

    def __init__(self, client: ApiClient, index: OperationIndex) -> None:
        self._client, self._index = client, index

    async def create(self, request: Request) -> None:
        """Create the operation unless it exists. Wait until the index has it, or the next decision would ask again."""
        namespace, wait = request.schedule.namespace, Wait(_WATCH_SECONDS, _POLL_SECONDS)
        with contextlib.suppress(AlreadyExists):
            await self._client.create(DATA_OPERATIONS, request.manifest)
        while request.name not in map(name_of, self._index.stored_in(namespace)):
            if not await wait.pause():
                raise Timeout(f"the watch has not reported DataOperation {namespace}/{request.name}")

    async def clean_up(self, schedule: Key, state: DataState) -> None:
        """Delete the oldest operations, and cancel the restore of an annotation that has been removed."""
        own = [
            operation
            for operation in self._index.stored_in(schedule.namespace)
            if AUTOMATIC in labels_of(operation) and operation["spec"].get("schedule") == schedule.name
        ]
        ended = [operation for operation in own if "result" in (operation.get("status") or {})]
        unwanted = sorted(ended, key=lambda operation: operation["status"]["completionTime"])[:-KEPT]
        with contextlib.suppress(NotFound):
            for operation in unwanted:
                await self._client.delete(DATA_OPERATIONS, name_of(operation), namespace=schedule.namespace)
            for operation in own if not state.restore_in else ():
                spec, patch = operation["spec"], {"spec": {"cancel": "Rollback"}}
                if spec["type"] == Type.RESTORE and "cancel" not in spec and operation not in ended:
                    await self._client.patch(DATA_OPERATIONS, name_of(operation), patch, namespace=schedule.namespace)
