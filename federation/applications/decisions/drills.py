"""Keeps the results of the standbys' drills in the state, so that they outlast a member and a leader. Pure."""

from collections.abc import Iterator

from msgspec.structs import replace

from cluster.data.backups.drill_schedule import drill_for, overdue_time
from cluster.machinery.timestamps import format_time
from cluster.problems import Problem
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState, DrillReport
from federation.applications.decisions.situation import Situation

_MAX_MESSAGE = 2048


def with_drills(state: DataState, situation: Situation) -> DataState:
    """A cluster that no longer drills keeps its entry until its Drill is deleted."""
    known, seen = {report.cluster: report for report in state.drills}, situation.checks.drills
    wanted = set(situation.selected) - {state.cluster} if "drill" in situation.schedule["spec"] else set()
    reports = []
    for cluster in sorted(wanted if state.cluster else ()):
        before = known.get(cluster)
        report = before if before and not before.is_ended else DrillReport(cluster, format_time(situation.now))
        if (found := seen.get(cluster)) is not None and not found.is_ended:
            report = replace(report, recovery=found.recovery or report.recovery, obstacle=found.obstacle[:_MAX_MESSAGE])
            report = replace(report, time=found.time, error=found.error[:_MAX_MESSAGE]) if found.time else report
        overdue = overdue_time(drill_for(situation.schedule)["spec"], report.time, report.since)
        reports.append(replace(report, overdue_time=format_time(overdue)))
    done = {*(report.cluster for report in reports), *(cluster for cluster, found in seen.items() if found.is_ended)}
    reports += [DrillReport(name, is_ended=True) for name in sorted(known.keys() - done) if name in situation.members]
    return replace(state, drills=tuple(reports))


def current_drills(state: DataState) -> list[DrillReport]:
    return [report for report in state.drills if not report.is_ended]


def failed_drills(state: DataState, *, in_all: bool, cluster: str = "") -> Iterator[Problem]:
    """Yield the failures if they concern all standbys, or else if they concern only some. `cluster` selects one."""
    reports = current_drills(state)
    if all(report.error for report in reports) == in_all:
        for report in reports:
            if report.error and cluster in ("", report.cluster):
                yield Problem(
                    Reason.DRILL_FAILED, f"the drill in {report.cluster} failed at {report.time}: {report.error}"
                )
