"""Implements `federate data`: creates a DataOperation against the current data, and follows it to its end."""

import asyncio
import contextlib
from collections.abc import Callable

import msgspec

from cluster.backups.kinds import SCHEDULES
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key, Object, name_of
from cluster.machinery.status_errors import ApiError, BadRequest, Forbidden, Invalid, NotFound
from federation.api.resources import CLUSTERS, DATA_OPERATIONS, PLACEMENTS, placement_name
from federation.errors import FederateError, UnreachableError, WrongInputError
from federation.failover.choice.points import all_points, point_at, why_no_point
from federation.failover.records.current_copies import with_current_copy
from federation.failover.records.operation import Result, Status, operation_of
from federation.failover.records.state import DataState, Point
from federation.failover.status.text import describe_hold

POLL_SECONDS = 0.5


async def operate(federation: ApiClient, schedule: Key, spec: Object, report: Callable[[str], None]) -> Object:
    """Return the operation after its success. An equal unfinished one is followed. Raises FederateError."""
    try:
        stored = await _create(federation, schedule, spec)
        report(f"DataOperation {name_of(stored)} continues if this command is interrupted. Delete it to cancel it.")
        told = ""
        while (status := operation_of(stored).status).result is None:
            if (line := _progress(status)) != told:
                report(told := line)
            await asyncio.sleep(POLL_SECONDS)
            stored = await federation.get(DATA_OPERATIONS, name_of(stored), namespace=schedule.namespace)
    except NotFound as error:
        raise FederateError(
            "the operation was deleted", why=str(error), next_step="Check `federate status`."
        ) from error
    except (BadRequest, Forbidden, Invalid) as error:
        raise WrongInputError("nothing was changed", why=str(error), next_step="Correct the options.") from error
    except ApiError as error:
        raise UnreachableError(
            "cannot follow the operation", why=str(error), next_step="Run the command again."
        ) from error
    if status.result == Result.REJECTED:
        raise WrongInputError("nothing was changed", why=status.message, next_step="Check `federate status`.")
    if status.result != Result.SUCCEEDED:
        what = f"DataOperation {name_of(stored)} has ended with the result {status.result}"
        raise FederateError(what, why=status.message, next_step="Check `federate status`.")
    return stored


async def read_state(federation: ApiClient, schedule: Key) -> DataState:
    """Raises FederateError."""
    try:
        name = placement_name(SCHEDULES.group, SCHEDULES.kind, schedule.name)
        placement = await federation.get(PLACEMENTS, name, namespace=schedule.namespace)
        with contextlib.suppress(Forbidden):  # the copy then seems older than it is
            placement = with_current_copy(placement, (await federation.list(CLUSTERS))["items"])
        data = placement["spec"].get("data")
    except NotFound:
        data = None
    except Forbidden as error:
        raise WrongInputError("nothing was changed", why=str(error), next_step="Correct the options.") from error
    except ApiError as error:
        raise UnreachableError(
            "cannot read the application", why=str(error), next_step="Run the command again."
        ) from error
    if not data:
        raise WrongInputError(
            "nothing was changed",
            why=f"no policy names a BackupSchedule {schedule.name} of namespace {schedule.namespace} in failover.data",
            next_step="List the applications with `federate status`.",
        )
    return msgspec.convert(data, DataState)


def chosen_point(state: DataState, at: str, backup: str) -> Point | None:
    """Return what the operation is expected to choose. Raises WrongInputError if nothing is old enough."""
    if not at:
        return next((point for point in state.points if point.name == backup), None)
    if (point := point_at(points := all_points(state), at)) is None:
        advice = "List the times with `federate data list`."
        raise WrongInputError("nothing was changed", why=why_no_point(points, at), next_step=advice)
    return point


async def _create(federation: ApiClient, schedule: Key, spec: Object) -> Object:
    state = await read_state(federation, schedule)
    spec = {field: value for field, value in spec.items() if value}
    spec |= {"schedule": schedule.name, "replaces": [state.origin]}
    for stored in (await federation.list(DATA_OPERATIONS, namespace=schedule.namespace)).get("items") or ():
        if stored["spec"] == spec and "result" not in (stored.get("status") or {}):
            return dict(stored)
    metadata = {"generateName": f"{schedule.name[:40]}-{spec['type'].lower()}-", "namespace": schedule.namespace}
    wanted = {"apiVersion": DATA_OPERATIONS.api_version, "kind": DATA_OPERATIONS.kind, "metadata": metadata}
    # A federation of an earlier release would drop `at` and `claims`, and restore something else.
    return await federation.create(DATA_OPERATIONS, {**wanted, "spec": spec}, params={"fieldValidation": "Strict"})


def _progress(status: Status) -> str:
    holds = (describe_hold(msgspec.structs.asdict(hold)) for hold in status.holds)
    details = "; ".join(filter(None, (status.message, *holds)))
    return f"{status.stage or 'Pending'}{': ' * bool(details)}{details}"
