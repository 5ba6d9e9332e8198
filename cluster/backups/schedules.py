"""When a BackupSchedule is due, and whether it needs attention. Pure."""

import datetime as dt
from collections.abc import Collection
from zoneinfo import ZoneInfoNotFoundError

from cluster.backups.errors import BackupError
from cluster.backups.workloads import is_replica_claim
from cluster.machinery.cron_schedule import Schedule, zone_of
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import parse_time

GRACE = dt.timedelta(hours=1)
"""How long after its time a backup may complete before it is overdue."""


def next_time(spec: Object, after: dt.datetime) -> dt.datetime:
    """Raises BackupError if the schedule is invalid."""
    try:
        moment = Schedule.parse(spec["schedule"]).next_after(after, zone_of(spec.get("timeZone")))
    except (ValueError, ZoneInfoNotFoundError, OSError, OverflowError) as error:
        raise BackupError(f"the schedule or its time zone is invalid: {error}") from error
    if moment is None:
        raise BackupError(f"the schedule {spec['schedule']} never runs")
    return moment


def failure_of(schedule: Object) -> str:
    """Return why the last attempt failed, or an empty string."""
    conditions = () if schedule["spec"].get("suspend") else (schedule.get("status") or {}).get("conditions") or ()
    return next((str(entry["message"]) for entry in conditions if entry["status"] == "False"), "")


def last_backup_time(schedule: Object) -> dt.datetime | None:
    last = (schedule.get("status") or {}).get("lastBackup")
    return parse_time(last["time"]) if last else None


def is_overdue(schedule: Object, now: dt.datetime) -> bool:
    if schedule["spec"].get("suspend"):
        return False
    last = last_backup_time(schedule)
    try:
        due = next_time(schedule["spec"], last) if last else parse_time(schedule["metadata"]["creationTimestamp"])
    except BackupError:
        return True
    return now > due + GRACE


def problem_of(schedule: Object, now: dt.datetime) -> str:
    if failure := failure_of(schedule):
        return f"failed: {failure}"
    last = last_backup_time(schedule)
    newest = f"the newest backup is from {last:%Y-%m-%d %H:%M} UTC" if last else "it has no backup"
    return f"is overdue: {newest}" if is_overdue(schedule, now) else ""


def must_wait_for(restore: Object, schedule: Object, claims: Collection[str]) -> bool:
    """Return whether an incomplete VolumeRestore may concern a schedule that now selects these claims."""
    spec, status = restore["spec"], restore.get("status") or {}
    has_selector = any((schedule["spec"].get("selector") or {}).values())
    if status.get("phase") != "Failed" or not has_selector or spec.get("schedule") == schedule["metadata"]["name"]:
        return True
    names, prefixes = spec.get("claims") or (), spec.get("claimTemplates") or ()
    # Without any of these fields, a retry would choose the next backup of this schedule.
    if not (names or prefixes) and (spec.get("backup") or spec.get("schedule")):
        names = (status.get("backup") or {}).get("claims") or ()
    previous = ((schedule.get("status") or {}).get("lastBackup") or {}).get("claims") or ()
    return not (names or prefixes) or any(
        claim in names or any(is_replica_claim(claim, prefix) for prefix in prefixes) for claim in (*claims, *previous)
    )
