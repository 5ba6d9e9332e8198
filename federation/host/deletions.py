"""Implements `federate retained` for deletions: lists them, discards one, or undoes it with a DataOperation."""

import asyncio
import contextlib
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from cluster.api.resources import SECRETS
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import monotonic, utc_now
from cluster.data.applications.selection import list_all
from cluster.data.deletions.entries import object_names
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict, Invalid, NotFound
from cluster.machinery.timestamps import format_micro_time, format_time, parse_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.operation import DeletionRef, Operation, Result, operation_of
from federation.api.resources import DATA_OPERATIONS
from federation.applications.operations.deletions.endings import DISCARDED, NOT_KEPT, undelete_manifest, write_ending
from federation.applications.operations.deletions.record import (
    DELETED_FROM,
    Deletion,
    Ending,
    deletions_in,
    ending_name,
    ending_of,
)
from federation.errors import FederateError, UnreachableError, WrongInputError

PREFIX = "deletion/"
POLL_SECONDS, OUTAGE_SECONDS = 0.5, 60.0
_CONTINUES = "The federation continues the restore if this command is interrupted."
_LIST = "List the deletions with `federate retained list`."


async def read_deletions(federation: ApiClient) -> list[Deletion]:
    """Return all deletions, including those that are being cleaned up. Raises ApiError."""
    return deletions_in(await list_all(federation, SECRETS, SYSTEM_NAMESPACE, DELETED_FROM))


async def list_deletions(federation: ApiClient, namespace: str = "") -> list[Deletion]:
    """Return those that can be undone, the oldest first. Raises FederateError."""
    try:
        found = await read_deletions(federation)
    except ApiError as error:
        raise _unreachable(error) from error
    return [deletion for deletion in found if deletion.is_kept and namespace in ("", deletion.namespace)]


def summary_of(deletion: Deletion) -> Object:
    ending, progress = deletion.ending, ""
    if ending is not None and not ending.is_over:
        progress = _line(
            "it is being restored" if ending.is_restoring else "the last restore has failed", ending.message
        )
    return {
        "name": PREFIX + deletion.name,
        "namespace": deletion.namespace,
        "what": deletion.what,
        "user": deletion.main.user,
        "time": format_time(parse_time(deletion.main.time)),
        "expires": format_time(deletion.expires),
        "schedules": [application.schedule for application in deletion.applications],
        "objects": object_names(deletion.entries),
        "progress": progress,
    }


async def find_deletion(federation: ApiClient, name: str) -> Deletion:
    """Return deletion/NAME, or the only deletion of a namespace. Raises FederateError."""
    kept, namespace = await list_deletions(federation), name.removeprefix("namespace/")
    found = [deletion for deletion in kept if name == PREFIX + deletion.name or namespace == deletion.namespace]
    if not found:
        raise WrongInputError("nothing was changed", why=f"no deletion is kept for {name}", next_step=_LIST)
    if found[1:]:
        names = "; ".join(f"{PREFIX}{deletion.name} is of {deletion.what}" for deletion in found)
        raise WrongInputError(
            "nothing was changed", why=f"namespace {namespace} has several deletions: {names}", next_step="Name one."
        )
    return found[0]


async def discard(federation: ApiClient, deletion: Deletion) -> None:
    """Make it final. The controller manager deletes what was kept, in each member when it can. Raises FederateError."""
    try:
        await _replace_ending(federation, Ending(deletion.name, deletion.namespace, _now(), discards=True))
    except ApiError as error:
        raise _unreachable(error) from error


async def restore(
    federation: ApiClient, deletion: Deletion, report: Callable[[str], None], *, cluster: str = "", force: bool = False
) -> Sequence[str]:
    """Undo it, or follow its unfinished restore. Return what was not restored as it was. Raises FederateError."""
    try:
        operation = await _start(federation, DeletionRef(deletion.namespace, deletion.name), cluster, force)
        report(_CONTINUES)
        status = (await _follow(federation, operation, report)).status
    except Invalid as error:
        next_step = "Upgrade the federation with `federate upgrade`." if "spec.type" in str(error) else _LIST
        raise WrongInputError("nothing was changed", why=str(error), next_step=next_step) from error
    except NotFound as error:
        raise _failed(deletion, "it was canceled") from error
    except ApiError as error:
        raise _unreachable(error) from error
    if status.result != Result.SUCCEEDED:
        raise _failed(deletion, status.message)
    return status.notes


async def _start(federation: ApiClient, deletion: DeletionRef, cluster: str, force: bool) -> Operation:
    """Create the operation. An unfinished one is returned instead, or canceled if it has other options."""
    for operation in map(operation_of, await list_all(federation, DATA_OPERATIONS, SYSTEM_NAMESPACE)):
        if operation.spec.deletion != deletion or operation.status.result:
            continue
        if cluster in ("", operation.spec.target) and force <= operation.spec.force and not operation.is_canceled:
            return operation
        with contextlib.suppress(NotFound):
            patch = {"spec": {"cancel": "Rollback"}}
            await federation.patch(DATA_OPERATIONS, operation.key.name, patch, namespace=SYSTEM_NAMESPACE)
            if (ended := await _follow(federation, operation, lambda _: None)).status.result == Result.SUCCEEDED:
                return ended
    return operation_of(await federation.create(DATA_OPERATIONS, undelete_manifest(deletion, cluster, force=force)))


async def _follow(federation: ApiClient, operation: Operation, report: Callable[[str], None]) -> Operation:
    """Report each change of the operation, and return it after its end. That outlasts a restart of the federation."""
    told, last_answer = "", monotonic()
    while not (status := operation.status).result:
        if (line := _line(status.stage or "Pending", status.message)) != told:
            report(told := line)
        await asyncio.sleep(POLL_SECONDS)
        try:
            stored = await federation.get(DATA_OPERATIONS, operation.key.name, namespace=SYSTEM_NAMESPACE)
        except ApiError as error:
            if isinstance(error, NotFound) or monotonic() > last_answer + OUTAGE_SECONDS:
                raise
        else:
            operation, last_answer = operation_of(stored), monotonic()
    return operation


async def _replace_ending(federation: ApiClient, ending: Ending) -> None:
    while True:
        stored = await get_or_none(federation, SECRETS, ending_name(ending.name), SYSTEM_NAMESPACE)
        if earlier := ending_of(stored) if stored else None:
            if earlier.is_over:
                raise WrongInputError("nothing was changed", why=NOT_KEPT, next_step=_LIST)
            ending = replace(ending, entries=earlier.entries, applications=earlier.applications)
        with contextlib.suppress(AlreadyExists, Conflict):
            await write_ending(federation, ending, stored)
            return


def _now() -> str:
    return format_micro_time(utc_now())


def _line(state: str, message: str) -> str:
    return f"{state}{': ' * bool(message)}{message}"


def _failed(deletion: Deletion, why: str) -> FederateError:
    if why == NOT_KEPT:
        return WrongInputError("nothing was changed", why=why, next_step=_LIST)
    next_step = _LIST if why == DISCARDED else "Nothing was lost. You can run the command again."
    return FederateError(f"cannot restore {deletion.what}", why=why, next_step=next_step)


def _unreachable(error: ApiError) -> UnreachableError:
    return UnreachableError("cannot reach the federation", why=str(error), next_step="Run the command again.")
