"""Finds the other namespaces of a group that a move has to take along, and hands all of them over together."""

import asyncio
from collections.abc import Mapping

from msgspec.structs import replace

from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key
from federation.api.records.operation import Operation, Status
from federation.api.records.state import DataState, Part
from federation.applications.decisions.groups import why_splits
from federation.applications.operations.context import Context
from federation.applications.operations.moves.record import MoveRecord, decode_record
from federation.applications.operations.moves.state import MoveState
from federation.applications.state.reading import read_data_state
from federation.migration.promote import Refused


async def _state(federation: ApiClient, schedule: Key) -> DataState:
    return await read_data_state(federation, schedule) or DataState()


async def _other_parts(federation: ApiClient, record: MoveRecord) -> Mapping[Key, DataState]:
    states = [await _state(federation, Key(record.request.namespace, name)) for name in record.templates.schedules]
    keys = sorted(Key(*other) for state in states if state.group for other in state.group.others.items())
    return {key: await _state(federation, key) for key in keys}


async def parts_to_move(federation: ApiClient, record: MoveRecord) -> tuple[Part, ...]:
    """Return the parts that are not in the target yet. Raises ApiError."""
    others = await _other_parts(federation, record)
    moving = {key: state for key, state in others.items() if state.cluster not in ("", record.request.target)}
    return tuple(Part(*key, (state.origin,)) for key, state in moving.items())


async def require_whole_group(federation: ApiClient, operation: Operation, record: MoveRecord) -> None:
    """Raise Refused if the operation would leave a part of the group behind, or names a namespace outside of it."""
    clusters = {key: state.cluster for key, state in (await _other_parts(federation, record)).items()}
    if why := why_splits(operation, record.request.source, clusters):
        raise Refused(why)


class Handover:
    """The one write that gives the target the data of all parts, so that no loss of a cluster can come between them."""

    def __init__(self, context: Context) -> None:
        self._context, self._ready = context, set[str]()

    async def reach(self, part: MoveState) -> None:
        """Wait until all parts have their last copies, and the handover is stored. Raises ApiError."""
        if not self._context.operation.spec.group:
            await part.update(has_handed_over=True)
            return
        self._ready.add(part.request.namespace)
        try:
            if self._ready == self._context.operation.namespaces:
                await self._context.update_parts(_handed_over)
            while not part.record.has_handed_over:  # noqa: ASYNC110 - the answer to the write may have been lost
                await asyncio.sleep(0.05)
        finally:
            self._ready.discard(part.request.namespace)


def _handed_over(operation: Operation) -> Status:
    record = decode_record(operation.status.move or {}, operation.title)
    return replace(operation.status, move=replace(record, has_handed_over=True).encode())
