"""Reads the states of applications from the API server, for commands. Functions raise ApiError."""

from collections.abc import Sequence

from cluster.client.rest import ApiClient, get_or_none
from cluster.data.kinds import SCHEDULES
from cluster.data.waiting import for_each
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import Forbidden
from federation.api.records.application import states_of
from federation.api.records.placed_data import data_in
from federation.api.records.state import DataState
from federation.api.resources import PLACEMENTS, PROTECTED_APPLICATIONS, placement_name


async def read_states(federation: ApiClient, placements: Sequence[Object]) -> dict[Key, DataState]:
    """
    Return the state of each BackupSchedule among the Placements that a policy names in `failover.data`.

    A user who may not read its ProtectedApplication gets what the Placement has, which is never Protected.
    """

    async def read(key: Key) -> Object | None:
        try:
            return await get_or_none(federation, PROTECTED_APPLICATIONS, key.name, key.namespace)
        except Forbidden:
            return None

    homes = {key for placed in map(data_in, placements) if placed and (key := placed.application_key)}
    return states_of(placements, filter(None, await for_each(sorted(homes), read)))


async def read_schedule_placement(federation: ApiClient, schedule: Key) -> Object | None:
    name = placement_name(SCHEDULES.group, SCHEDULES.kind, schedule.name)
    return await get_or_none(federation, PLACEMENTS, name, schedule.namespace)


async def read_data_state(federation: ApiClient, schedule: Key) -> DataState | None:
    """Return None unless a policy names the BackupSchedule in `failover.data`."""
    placement = await read_schedule_placement(federation, schedule)
    return (await read_states(federation, [placement])).get(schedule) if placement else None
