"""No report of a member makes the placement controller fail, or puts its text into advice."""

import copy

import msgspec
import pytest

from cluster.data.backups.drill_schedule import overdue_time
from cluster.data.kinds import SCHEDULES
from cluster.machinery.timestamps import parse_time
from federation.api.records.reported import drill_report
from federation.api.records.state import Line, ReportedBackup
from federation.placement.reports import pods_refused, reports_of

TIME = "2027-01-15T08:00:00Z"
BACKUP = {
    "name": "db-1",
    "time": TIME,
    "claims": ["data"],
    "origin": "east-1",
    "sequence": 1,
    "contents": {"data": "a"},
}
LINE = {"origin": "east-1", "generation": 1, "backup": "db-1", "rivals": ["west-1"]}
READY = {"type": "Ready", "status": "True", "reason": "Completed", "message": ""}
STATUS = {"origin": "east-1", "lastBackup": BACKUP, "currentLine": LINE, "conditions": [READY]}
RESTORE = {"origin": "east-1", "phase": "Completed", "backup": BACKUP, "currentLine": LINE}
DRILL = {
    "lastResult": {"result": "Failed", "time": TIME, "message": "a"},
    "lastRecovery": {"time": TIME, "seconds": 1, "source": "Backup"},
}
HOSTILE = (None, True, -1, 2**63, 1.5, "a; reboot\n\x1b", "9999-12-31T23:59:59Z", "a" * 10**6, [], [1], {}, {"a": 1})


def variants(value):
    """Yield copies with one part replaced."""
    for key in value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ():
        for part in (*HOSTILE, *variants(value[key])):
            changed = copy.copy(value)
            changed[key] = part
            yield changed


def report_of(**entry):
    template = {"apiVersion": SCHEDULES.api_version, "kind": SCHEDULES.kind}
    return reports_of({"spec": {"template": template}, "status": {"clusters": [{"name": "east", **entry}]}})["east"]


def require_harmless(*values):
    for value in filter(None, values):
        text = msgspec.json.encode(value).decode()
        assert len(text) < 10_000
        assert not any(part in text for part in ("reboot\\n", str(2**63)))
        if isinstance(value, ReportedBackup):
            overdue_time({"schedule": "@yearly"}, value.time, TIME)


def test_valid_reports_are_unchanged():
    report = report_of(status=STATUS, restore=RESTORE)

    assert (report.status, report.restore.as_json()) == (STATUS, RESTORE)
    assert drill_report("east", DRILL).recovery.as_json() == DRILL["lastRecovery"]


def test_every_part_of_a_schedules_status_is_checked():
    for status in variants(STATUS):
        report = report_of(status=status)
        backup = msgspec.convert(report.status.get("lastBackup"), ReportedBackup | None)
        require_harmless(backup, msgspec.convert(report.status.get("currentLine", {}), Line))
        require_harmless(*(each["message"] for each in report.status.get("conditions", ())))
        assert backup or "invalid lastBackup" in report.status["conditions"][0]["message"]


def test_every_part_of_a_restore_is_checked():
    for restore in variants(RESTORE):
        report = report_of(restore=restore).restore
        require_harmless(report.backup, report.current_line)


def test_a_drills_limits_are_kept_but_bounded():
    def limits(*texts):
        return drill_report("east", {"lastRecovery": {**DRILL["lastRecovery"], "limits": texts}}).recovery.limits

    assert limits("it left out DaemonSet agent") == ("it left out DaemonSet agent",)
    assert len("".join(limits(*["a" * 10_000] * 1000))) < 10_000


def test_every_part_of_a_drill_is_checked():
    for status in variants(DRILL):
        require_harmless(report := drill_report("east", status))
        overdue_time({"schedule": "@yearly"}, report.time, TIME)
        assert not report.recovery or parse_time(report.recovery.time)


@pytest.mark.parametrize("conditions", [1, "a", [1], {"a": 1}])
def test_malformed_conditions_of_a_workload_say_nothing(conditions):
    [report] = reports_of({"status": {"clusters": [{"name": "east", "status": {"conditions": conditions}}]}}).values()

    assert pods_refused(report) is None
