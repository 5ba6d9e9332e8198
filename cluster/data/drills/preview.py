"""
A preview: an application that runs from a recovery point in an isolated namespace, until a stated time.

The caller's process starts it. The namespace says from its creation when it ends, and the cluster's controller deletes
it then. Both functions take the application's namespace, and raise BackupError or ApiError.
"""

import contextlib
import datetime as dt
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from cluster.api.resources import NAMESPACES
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.data.backups.backup import WARNING, Report
from cluster.data.backups.drill_schedule import timeout_of
from cluster.data.backups.isolation.namespace import create_namespace, delete_namespace
from cluster.data.backups.isolation.objects import KEPT_UNTIL, LONGEST_PREVIEW, preview_name
from cluster.data.copies.copiers.copier import watched
from cluster.data.drills.recovery import NotReady, Point, Recovery
from cluster.data.errors import BackupError
from cluster.data.kinds import is_drill_namespace
from cluster.data.points import history
from cluster.data.repositories.repository import Repository
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import ApiError
from cluster.machinery.timestamps import format_time, parse_time

_START_MARGIN = dt.timedelta(minutes=20)
"""How long after its timeout the cluster deletes a preview whose creator was killed. The probe may wait for a node."""


@dataclass(frozen=True, slots=True)
class Preview:
    namespace: str
    until: dt.datetime
    problem: str = ""
    """Why the workloads are not ready. The claims have their files nevertheless."""
    limits: tuple[str, ...] = ()
    """How it differs from a real recovery, as in a Drill's status."""


def check_duration(keep: dt.timedelta) -> None:
    if not dt.timedelta(0) < keep <= LONGEST_PREVIEW:
        raise BackupError(f"a preview is kept for more than 0 seconds and at most {LONGEST_PREVIEW.days} days")


async def start_preview(
    client: ApiClient,
    namespace: str,
    spec: Object,
    repository: Repository | None,
    *,
    keep: dt.timedelta,
    backup: str = "",
    copy: str = "",
    objects: Sequence[Object] | None = None,
    point: history.Point | None = None,
    report: Report,
    show: Callable[[str], Awaitable[None]],
) -> Preview:
    """
    Replace the application's preview, and keep the new one for `keep` after it has started.

    `spec` is a Drill's, without a check. `backup` names a backup, and `copy` a recovery point of the warm standby.
    A `point` of the application's own nodes needs no repository.
    """
    check_duration(keep)
    if backup and copy:
        raise BackupError("a preview starts from either a backup or a copy")
    if repository and repository.claim:
        why = "a preview runs in another namespace, which cannot mount the repository's claim"
        raise BackupError(why, "Use a repository in S3 or in a directory.")
    recovery = Recovery(client, namespace, spec, repository, report, show, Point(backup, copy, objects, point))
    deadline = utc_now() + dt.timedelta(seconds=timeout_of(spec)) + _START_MARGIN
    temporary = await create_namespace(client, namespace, deadline)
    try:
        return await _start(client, recovery, temporary, keep)
    except BaseException:
        try:
            if await _exists(client, temporary):
                await delete_namespace(client, temporary)
        except (ApiError, BackupError) as error:
            report(f"{WARNING}namespace {name_of(temporary)} stays until {format_time(deadline)}: {error}")
        raise


async def _start(client: ApiClient, recovery: Recovery, temporary: Object, keep: dt.timedelta) -> Preview:
    name, problem = name_of(temporary), ""

    async def why_ended() -> str:
        with contextlib.suppress(ApiError):  # the recovery's own requests report an unavailable cluster
            if not await _exists(client, temporary):
                return f"namespace {name} was deleted while the preview started. Another preview may have replaced it"
        return ""

    try:
        await watched(recovery.run(name), why_ended)
    except (BackupError, ApiError) as error:
        if why := await why_ended():
            raise BackupError(why) from error
        if not isinstance(error, NotReady):
            raise
        problem = str(error)
    if why := await why_ended():
        raise BackupError(why)
    latest = parse_time(temporary["metadata"]["creationTimestamp"]) + LONGEST_PREVIEW
    until = format_time(min(utc_now() + keep, latest))
    metadata = {"uid": temporary["metadata"]["uid"], "annotations": {KEPT_UNTIL: until}}
    await client.patch(NAMESPACES, name, {"metadata": metadata})
    return Preview(name, parse_time(until), problem, tuple(recovery.limits))


async def _exists(client: ApiClient, temporary: Object) -> bool:
    live = (await get_or_none(client, NAMESPACES, name_of(temporary)) or {}).get("metadata", {})
    return live.get("uid") == temporary["metadata"]["uid"] and not live.get("deletionTimestamp")


async def end_preview(client: ApiClient, namespace: str) -> None:
    """Delete the application's preview, if it has one."""
    temporary = await get_or_none(client, NAMESPACES, preview_name(namespace))
    if temporary is not None and is_drill_namespace(temporary):
        await delete_namespace(client, temporary)
