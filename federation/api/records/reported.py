"""
Validates what a member reports about backups, restores and drills. Pure.

The application's controller stores these values and computes with them. One that is invalid must not keep it from
failing over, so it is replaced by a failure that names it.
"""

from collections.abc import Mapping
from typing import Annotated

import msgspec
from msgspec.structs import replace

from cluster.data.backups.drill_schedule import FAILED, FROM_BACKUP, FROM_COPY
from cluster.data.backups.schedules import READY
from cluster.data.backups.validation import MAX_NUMBER, fault_in_summary
from cluster.data.errors import Reason
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time, parse_time
from cluster.wording import printable
from federation.api.records.state import DrillReport, Line, ListedBackup, Recovery, ReportedBackup, RestoreReport

MAX_MESSAGE = 2048
_MAX_VALUE_BYTES = 256 * 1024
"""A Placement and a ProtectedApplication each have a backup, and must stay below the size limit of an object."""
_MAX_CONDITIONS, _MAX_BACKUPS = 32, 200
_MAX_LIMITS, _MAX_LIMIT = 12, 500
"""The number of a drill's limits, and the length of each."""


class _Condition(msgspec.Struct):
    type: str
    status: str
    reason: str = ""
    message: str = ""


class _Result(msgspec.Struct):
    result: str = ""
    time: str = ""
    message: str = ""


class _DrillStatus(msgspec.Struct, rename="camel"):
    last_result: _Result | None = None
    last_recovery: Recovery | None = None


_SCHEDULE_FIELDS: Mapping[str, object] = {
    "origin": str,
    "repository": Annotated[str, msgspec.Meta(max_length=MAX_MESSAGE)],
    "consistency": str,
    "lastBackup": ReportedBackup,
    "unrelatedBackup": ReportedBackup,
    "currentLine": Line,
    "backups": Annotated[list[ListedBackup], msgspec.Meta(max_length=_MAX_BACKUPS)],
    "backupCount": Annotated[int, msgspec.Meta(ge=0, le=MAX_NUMBER)],
    "conditions": list[_Condition],
}


def as_message(text: object) -> str:
    return printable(str(text)[:MAX_MESSAGE])


def schedule_status(status: Object) -> Object:
    """Return a BackupSchedule's status without its invalid fields."""
    if newest := status.get("inconsistentBackup"):
        # A failover uses it, because the last good backup of a busy application can be months old.
        status = {**status, "lastBackup": newest}
    faults = {name: _fault(status[name], kind) for name, kind in _SCHEDULE_FIELDS.items() if name in status}
    valid = {name: value for name, value in status.items() if not faults.get(name)}
    conditions = [
        {**each, "reason": as_message(each.get("reason", "")), "message": as_message(each.get("message", ""))}
        for each in valid.get("conditions", [])[:_MAX_CONDITIONS]
    ]
    if name := next((name for name, fault in faults.items() if fault), ""):
        failure = {"type": READY, "status": "False", "reason": Reason.ERROR, "message": _invalid(name, faults[name])}
        conditions = [failure, *(each for each in conditions if each["type"] != READY)]
    return {**valid, "conditions": conditions} if conditions else valid


def restore_report(status: Object) -> tuple[RestoreReport, str]:
    """Return the report of a VolumeRestore, and why it is invalid. `status` includes the origin."""
    if fault := _fault(status.get("backup"), ReportedBackup | None) or _fault(status, RestoreReport):
        return RestoreReport(str(status.get("origin")), "Failed", Reason.ERROR), _invalid("restore", fault)
    report = msgspec.convert(status, RestoreReport)
    if _fault(status.get("currentLine"), Line | None):
        report = replace(report, current_line=None)
    return replace(report, reason=as_message(report.reason), previous_data=as_message(report.previous_data)), ""


def drill_report(cluster: str, status: object) -> DrillReport:
    try:
        found = msgspec.convert(status, _DrillStatus)
        last, recovery = found.last_result or _Result(), found.last_recovery
        times = [parse_time(time) for time in (*filter(None, [last.time]), *([recovery.time] if recovery else ()))]
        if fault := fault_in_summary(times=times, numbers=[recovery.seconds if recovery else 0]):
            raise ValueError(fault)
        if recovery and recovery.source not in (FROM_BACKUP, FROM_COPY):
            raise ValueError("the source is unknown")
    except ValueError as error:
        return DrillReport(cluster, obstacle=_invalid("drill", error))
    if recovery:
        recovery = replace(
            recovery, limits=tuple(as_message(each[:_MAX_LIMIT]) for each in recovery.limits[:_MAX_LIMITS])
        )
    failure = as_message(last.message or FAILED) if last.result == FAILED else ""
    return DrillReport(cluster, time=last.time, error=failure, recovery=recovery)


def _invalid(what: str, fault: object) -> str:
    return as_message(f"the member has reported an invalid {what}: {fault}")


def _fault(value: object, kind: object) -> str:
    try:
        match msgspec.convert(value, kind):
            case ReportedBackup() as backup:
                fault = fault_in_summary(
                    names=[backup.name],
                    origins=[backup.origin, *backup.contents.values()],
                    claims=[*backup.claims, *backup.contents, *backup.earlier, *backup.broken],
                    times=map(parse_time, (backup.time, *backup.earlier.values())),
                    numbers=[backup.sequence],
                )
            case [ListedBackup(), *_] as listed:
                texts = [text for each in listed for text in (each.time, each.until)]
                names, sizes = [each.name for each in listed], [each.bytes for each in listed]
                fault = fault_in_summary(names=names, times=map(parse_time, texts), numbers=sizes)
                if not fault and any(format_time(parse_time(text)) != text for text in texts):
                    fault = "a time is not in UTC and whole seconds"
            case RestoreReport() as report:
                fault, value = fault_in_summary(claims=report.set_aside), report.set_aside
            case Line() as line:
                origins = (line.origin, *line.rivals)
                fault = fault_in_summary(names=filter(None, [line.backup]), origins=origins, numbers=[line.generation])
            case _:
                return ""
    except ValueError as error:
        return str(error)
    return fault or ("it is too large" if len(msgspec.json.encode(value)) > _MAX_VALUE_BYTES else "")
