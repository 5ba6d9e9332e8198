"""
Create and delete Pods in bulk. Batches of 1, 2, 4, 8 and so on avoid flooding an API server that rejects them.

Source: pkg/controller/replicaset, slowStartBatch.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from cluster.api import resources
from cluster.client.controller import is_being_emptied
from cluster.client.events import EventRecorder
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient, delete_by_uid
from cluster.client.written_versions import WrittenVersions
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import ApiError, Conflict, NotFound

BURST = 500
"""Pods per pass; same as kube-controller-manager."""
CONCURRENT_WRITES = 8
"""Per owner. Each needs its own connection, which costs a TLS handshake and buffers on both sides."""


class PodWriter:
    """Creates and deletes an owner's Pods, records Events, and tracks the writes until the cache shows them."""

    def __init__(self, client: ApiClient, events: EventRecorder, written: WrittenVersions, pods: Informer) -> None:
        self._client, self._events = client, events
        self._written, self._pods = written, pods

    async def create(self, owner: Object, pod: Object) -> Object:
        """Create a Pod. Raises ApiError, after recording an Event unless the namespace is terminating."""
        try:
            created = await self._client.create(resources.PODS, pod)
        except ApiError as error:
            if not is_being_emptied(error):
                self._events.record(owner, "Warning", "FailedCreate", f"Error creating: {error}", cause=error.cause)
            raise
        self._written.wrote(owner["metadata"]["uid"], self._pods, created)
        self._events.record(owner, "Normal", "SuccessfulCreate", f"Created pod: {created['metadata']['name']}")
        return created

    async def delete(self, owner: Object, pod: Object) -> bool:
        """Delete a Pod. Return False if it was already deleted. Other ApiErrors are recorded and raised."""
        name = key_of(pod).name
        try:
            last = await delete_by_uid(self._client, resources.PODS, pod)
        except (NotFound, Conflict):
            return False
        except ApiError as error:
            self._events.record(owner, "Warning", "FailedDelete", f"Error deleting: {error}")
            raise
        self._written.wrote(owner["metadata"]["uid"], self._pods, last)
        self._events.record(owner, "Normal", "SuccessfulDelete", f"Deleted pod: {name}")
        return True


async def slow_start(count: int, write: Callable[[int], Awaitable[object]]) -> tuple[int, ApiError | None]:
    """
    Call `write` with 0 to count-1 in concurrent batches, doubling the size after each successful batch.

    Return the number of successes and the first error. No batch starts after an error.
    """
    done, size = 0, 1
    begun = 0
    while begun < count:
        batch = range(begun, min(begun + size, count))
        begun = batch.stop
        failures = await _write_all(batch, write)
        done += len(batch) - len(failures)
        if failures:
            return done, failures[0]
        size *= 2
    return done, None


async def delete_all(writer: PodWriter, owner: Object, pods: Sequence[Object]) -> ApiError | None:
    """Delete the Pods concurrently and return the first error."""
    failures = await _write_all(range(len(pods)), lambda number: writer.delete(owner, pods[number]))
    return failures[0] if failures else None


async def _write_all(numbers: range, write: Callable[[int], Awaitable[object]]) -> list[ApiError]:
    """Call `write` for each number, CONCURRENT_WRITES at a time. Return the ApiErrors, and raise any other error."""
    slots = asyncio.Semaphore(CONCURRENT_WRITES)

    async def in_turn(number: int) -> None:
        async with slots:
            await write(number)

    results = await asyncio.gather(*map(in_turn, numbers), return_exceptions=True)
    for result in results:
        if isinstance(result, BaseException) and not isinstance(result, ApiError):
            raise result
    return [result for result in results if isinstance(result, ApiError)]
