"""Implements `federate retained` for deletions: lists them, and asks the controller manager to restore or end one."""

import asyncio
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from cluster.api.resources import SECRETS
from cluster.backups.selection import list_all
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import monotonic, utc_now
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict
from cluster.machinery.timestamps import format_micro_time, format_time, parse_time
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.errors import FederateError, UnreachableError, WrongInputError
from federation.failover.deletions.record import (
    DELETED_FROM,
    Deletion,
    Request,
    Stage,
    deletions_in,
    request_name,
    request_of,
    request_secret,
)

PREFIX = "deletion/"
POLL_SECONDS, OUTAGE_SECONDS = 0.5, 60.0
_LIST = "List the deletions with `federate retained list`."


async def read_deletions(federation: ApiClient) -> list[Deletion]:
    """Raises ApiError."""
    return deletions_in(await list_all(federation, SECRETS, SYSTEM_NAMESPACE, DELETED_FROM))


async def list_deletions(federation: ApiClient, namespace: str = "") -> list[Deletion]:
    """Return those that can be undone, the oldest first. Raises FederateError."""
    try:
        found = await read_deletions(federation)
    except ApiError as error:
        raise _unreachable(error) from error
    return [deletion for deletion in found if deletion.is_kept and namespace in ("", deletion.namespace)]


def summary_of(deletion: Deletion) -> Object:
    request, progress = deletion.request, ""
    if request is not None and not request.is_over:
        state = "the last restore has failed" if request.stage == Stage.FAILED else "it is being restored"
        progress = f"{state}{': ' * bool(request.message)}{request.message}"
    return {
        "name": PREFIX + deletion.name,
        "namespace": deletion.namespace,
        "what": deletion.what,
        "user": deletion.main.user,
        "time": format_time(parse_time(deletion.main.time)),
        "expires": format_time(deletion.expires),
        "schedules": [application.schedule for application in deletion.applications],
        "objects": sorted({f"{entry.kind.lower()}/{entry.name}" for entry in deletion.entries}),
        "progress": progress,
    }


async def find_deletion(federation: ApiClient, name: str) -> Deletion:
    """`name` is deletion/NAME, or a namespace with only one deletion. Raises FederateError."""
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
    """The controller manager then deletes what was kept, in each member when it is reachable. Raises FederateError."""
    await _request(federation, deletion, discards=True)


async def restore(
    federation: ApiClient, deletion: Deletion, report: Callable[[str], None], *, cluster: str = "", force: bool = False
) -> Sequence[str]:
    """Return what was not restored as it was. An unfinished restore is followed. Raises FederateError."""
    request = await _request(federation, deletion, cluster=cluster, force=force)
    report("The federation continues the restore if this command is interrupted.")
    told, last_answer = "", monotonic()
    while request.stage not in (Stage.RESTORED, Stage.FAILED) and not request.discards:
        if (line := f"{request.stage}{': ' * bool(request.message)}{request.message}") != told:
            report(told := line)
        await asyncio.sleep(POLL_SECONDS)
        try:
            stored = await federation.get(SECRETS, request_name(deletion.name), namespace=SYSTEM_NAMESPACE)
            request, last_answer = request_of(stored) or request, monotonic()
        except ApiError as error:  # the federation may be restarting
            if monotonic() > last_answer + OUTAGE_SECONDS:
                raise _unreachable(error) from error
    if request.stage != Stage.RESTORED:
        raise FederateError(
            f"cannot restore {deletion.what}",
            why="the deletion was discarded meanwhile" if request.discards else request.message,
            next_step=_LIST if request.discards else "Nothing was lost. You can run the command again.",
        )
    return request.notes


async def _request(
    federation: ApiClient, deletion: Deletion, *, discards: bool = False, cluster: str = "", force: bool = False
) -> Request:
    try:
        while True:
            stored = await get_or_none(federation, SECRETS, request_name(deletion.name), SYSTEM_NAMESPACE)
            earlier = request_of(stored) if stored else None
            if earlier is not None and earlier.is_over:
                raise WrongInputError("nothing was changed", why="the deletion is no longer kept", next_step=_LIST)
            is_running = earlier is not None and earlier.stage != Stage.FAILED
            if earlier and is_running and not (discards or force or cluster not in ("", earlier.cluster)):
                return earlier
            request = Request(deletion.name, deletion.namespace, format_micro_time(utc_now()), discards, cluster, force)
            if earlier is not None:
                request = replace(request, entries=earlier.entries, applications=earlier.applications)
            secret = request_secret(request, stored)
            try:
                await (federation.update(SECRETS, secret) if stored else federation.create(SECRETS, secret))
            except (AlreadyExists, Conflict):
                continue
            return request
    except ApiError as error:
        raise _unreachable(error) from error


def _unreachable(error: ApiError) -> UnreachableError:
    return UnreachableError("cannot reach the federation", why=str(error), next_step="Run the command again.")
