"""Moves the state of each application from the Placement of its BackupSchedule to a ProtectedApplication."""

import contextlib

import msgspec

from cluster.api.resources import NAMESPACES
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import Key, Object, name_of
from cluster.machinery.status_errors import AlreadyExists
from cluster.machinery.timestamps import format_micro_time
from federation.api.records.application import facts_and_readings
from federation.api.records.operation import Type
from federation.api.records.placed_data import PlacedData
from federation.api.records.requests import Request, requested
from federation.api.records.state import DataState
from federation.api.refs import ref_of_template
from federation.api.resources import DATA_OPERATIONS, PLACEMENTS, PROTECTED_APPLICATIONS

_DERIVED = ("holds", "warnings", "request")
"""The first decision finds the problems again. Their stored reasons may no longer exist."""


async def move_states(federation: ApiClient) -> None:
    """The Placement is written last, so that an interrupted conversion begins again."""
    for placement in await list_all(federation, PLACEMENTS):
        data, ref = placement["spec"].get("data"), ref_of_template(placement)
        if data is None or data.keys() & {"since", "application"}:
            continue
        schedule, since = Key(ref.namespace, ref.name), format_micro_time(utc_now())
        namespace = await get_or_none(federation, NAMESPACES, schedule.namespace)
        if namespace is None or namespace["metadata"].get("deletionTimestamp"):
            continue  # nothing can be created there, and only the controllers can finish that deletion
        if request := pending_request(schedule, data):
            with contextlib.suppress(AlreadyExists):
                await federation.create(DATA_OPERATIONS, request.manifest)
        await _store(federation, schedule, since, {name: data[name] for name in data if name not in _DERIVED})
        removed = dict.fromkeys(data.keys() - {field.encode_name for field in msgspec.structs.fields(PlacedData)})
        patch = {"spec": {"data": {**removed, "since": since, "application": str(schedule)}}}
        await federation.patch(PLACEMENTS, name_of(placement), patch, namespace=schedule.namespace)


def pending_request(schedule: Key, data: Object) -> Request | None:
    """
    Return the operation that an annotation has asked for, if it does not exist yet. Pure.

    Hanse 0.2.0 ordered such a restore without an operation. A failover that is needed is requested again anyway.
    """
    if (asked := data.get("request")) and asked["type"] != Type.FAILOVER:
        return Request(schedule, asked["name"], Type(asked["type"]), asked["replaces"], asked.get("cluster", ""))
    if (restore := data.get("restore") or {}).get("requested") and "operation" not in data:
        state = DataState(origin=data["origin"], serial=data.get("serial", 0))
        return requested(state, schedule, Type.RESTORE, restore["cluster"])[1]
    return None


async def _store(federation: ApiClient, schedule: Key, since: str, state: Object) -> None:
    """Store the state in the object with the schedule's name. The controller then gathers those of a group."""
    with contextlib.suppress(AlreadyExists):
        await federation.create(PROTECTED_APPLICATIONS, {"metadata": schedule._asdict()})
    part = {"namespace": schedule.namespace, "schedule": schedule.name, "since": since, **facts_and_readings(state)}
    patch = {"status": {"parts": [part]}}
    await federation.patch(
        PROTECTED_APPLICATIONS, schedule.name, patch, namespace=schedule.namespace, subresource="status"
    )
