"""Implements `federate data`: creates a DataOperation against the current data, and follows it to its end."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence

import msgspec

from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import Key, Object, name_of
from cluster.machinery.status_errors import ApiError, BadRequest, Forbidden, Invalid, NotFound
from federation.api.records.application import parts_in
from federation.api.records.current_copies import with_current_copy
from federation.api.records.operation import Operation, Result, Stage, Type, operation_of
from federation.api.records.state import DataState, Part, Point
from federation.api.resources import CLUSTERS, DATA_OPERATIONS, PROTECTED_APPLICATIONS
from federation.applications.decisions.points import all_points, point_at, why_no_point
from federation.applications.state.reading import read_data_state
from federation.applications.status.points import restore_plan
from federation.applications.status.text import describe_hold
from federation.errors import FederateError, UnreachableError, WrongInputError

POLL_SECONDS = 0.5


async def operate(
    federation: ApiClient, schedule: Key, spec: Object, report: Callable[[str], None], *, alone: bool = False
) -> Object:
    """
    Return the operation after its success. An equal unfinished one is followed. Raises FederateError.

    It acts on the schedule's whole group, unless it names claims or is to act `alone`.
    """
    try:
        stored = await _create(federation, schedule, spec, alone=alone)
        report(f"DataOperation {name_of(stored)} continues if this command is interrupted. Delete it to cancel it.")
        told, switch = "", ""
        while (status := (operation := operation_of(stored)).status).result is None:
            if (line := _progress(operation)) != told:
                told = line
                if (news := _progress(operation, switch)) != Stage.STARTING or not switch:
                    report(news)
                switch = status.message if status.stage == Stage.STARTING else ""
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


async def find_schedule(federation: ApiClient, name: str, namespace: str | None) -> Key:
    """
    Return the BackupSchedule with this name, which is also that of its application. Raises FederateError.

    Without a namespace, it is the one in `default`, or else the only one.
    """
    if namespace:
        return Key(namespace, name)
    with _explained():
        applications = await list_all(federation, PROTECTED_APPLICATIONS)
    found = sorted({key.namespace for each in applications for key, _ in parts_in(each) if key.name == name})
    if found[1:] and "default" not in found:
        why = f"the namespaces {', '.join(found)} each have an application named {name}"
        raise WrongInputError("nothing was changed", why=why, next_step="Add --namespace.")
    return Key(found[0] if len(found) == 1 else "default", name)


@contextlib.contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except Forbidden as error:
        raise WrongInputError("nothing was changed", why=str(error), next_step="Correct the options.") from error
    except ApiError as error:
        raise UnreachableError(
            "cannot read the application", why=str(error), next_step="Run the command again."
        ) from error


async def read_state(federation: ApiClient, schedule: Key) -> DataState:
    """Return the state of the schedule's data. Raises FederateError."""
    with _explained():
        state = await read_data_state(federation, schedule)
        with contextlib.suppress(Forbidden):  # the copy then seems older than it is
            state = state and with_current_copy(state, (await federation.list(CLUSTERS))["items"])
    if state is None or not state.origin:
        raise WrongInputError(
            "nothing was changed",
            why=f"no policy names a BackupSchedule {schedule.name} of namespace {schedule.namespace} in failover.data",
            next_step="List the applications with `federate status`.",
        )
    return state


def chosen_point(state: DataState, at: str, backup: str) -> Point | None:
    """Return what the operation is expected to choose. Raises WrongInputError if nothing is old enough."""
    if not at:
        return next((point for point in state.points if point.name == backup), None)
    if (point := point_at(points := all_points(state), at)) is None:
        advice = "List the times with `federate data list`."
        raise WrongInputError("nothing was changed", why=why_no_point(points, at), next_step=advice)
    return point


def restore_lines(state: DataState, at: str, backup: str, claims: Sequence[str]) -> tuple[Point | None, list[str]]:
    """Return the point that a restore is expected to choose, and its plan. Raises WrongInputError."""
    if state.is_stateless and not backup:
        return None, ["It has no claims, so it only starts again."]
    return (point := chosen_point(state, at, backup)), list(restore_plan(state, point, backup, claims))


def pod_warnings(states: Mapping[Key, DataState], spec: Object) -> list[str]:
    """Name the Pods that an operation deletes when it stops these applications, because they have no workload."""
    return [
        f"Warning: stopping the application deletes these Pods of namespace {key.namespace}, which have no workload, "
        f"so their program has to create them again: {', '.join(state.spawned_pods)}."
        for key, state in states.items()
        if state.spawned_pods
        if spec["type"] == Type.RESTORE or (spec["type"] == Type.DECLARE and spec["to"] != state.cluster)
    ]


def group_lines(others: Mapping[Key, DataState], spec: Object) -> list[str]:
    """Say what an operation does in the other namespaces of the group. Raises WrongInputError."""
    lines = []
    for key, state in others.items():
        if spec["type"] == Type.RESTORE and spec["at"]:
            plan = restore_lines(state, spec["at"], "", ())[1]
            lines += [f"Namespace {key.namespace} is in the same group:", *(f"  {line}" for line in plan)]
        elif spec["type"] != Type.PREVIEW:
            lines.append(f"Namespace {key.namespace} is in the same group, and goes to the same cluster.")
    return lines


async def read_others(federation: ApiClient, state: DataState) -> dict[Key, DataState]:
    """Return the states of the group's other namespaces. Raises FederateError."""
    keys = sorted(Key(*other) for other in (state.group.others.items() if state.group else ()))
    return {key: await read_state(federation, key) for key in keys}


async def _create(federation: ApiClient, schedule: Key, spec: Object, *, alone: bool) -> Object:
    state = await read_state(federation, schedule)
    if alone:
        spec = {**spec, "to": spec.get("to") or (state.cluster if spec["type"] != Type.PREVIEW else "")}
    elif not spec.get("claims"):
        others = await read_others(federation, state)
        spec = {**spec, "group": [Part(*key, (other.origin,)).as_json() for key, other in others.items()]}
    spec = {field: value for field, value in spec.items() if value}
    spec |= {"schedule": schedule.name, "replaces": [state.origin]}
    for stored in (await federation.list(DATA_OPERATIONS, namespace=schedule.namespace)).get("items") or ():
        if stored["spec"] == spec and "result" not in (stored.get("status") or {}):
            return dict(stored)
    metadata = {"generateName": f"{schedule.name[:40]}-{spec['type'].lower()}-", "namespace": schedule.namespace}
    wanted = {"apiVersion": DATA_OPERATIONS.api_version, "kind": DATA_OPERATIONS.kind, "metadata": metadata}
    return await federation.create(DATA_OPERATIONS, {**wanted, "spec": spec})


def _progress(operation: Operation, printed: str = "") -> str:
    """Return the stage with its messages and holds, except for the message that was `printed` before."""
    details = []
    for part in operation.parts():
        holds = (describe_hold(msgspec.structs.asdict(hold)) for hold in part.status.holds)
        label = f"namespace {part.namespace}: " * bool(operation.spec.group)
        message = part.status.message
        is_joint = operation.status.stage == Stage.STARTING  # the message of the switch names each namespace
        details += [message if is_joint else label + message] if message not in ("", printed) else []
        details += [label + hold for hold in holds]
    return f"{operation.status.stage or 'Pending'}{': ' * bool(details)}{'; '.join(details)}"
