"""
Moves the running Pods of a StatefulSet one at a time, and only while all others are available. Pure.

The Placement's clusters are the current step, and its `move` keeps the plan. Pods that do not run do not wait.
"""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from federation.controllers.placement.ordinal_moves import common_ordinals, has_ordinal_ranges, ordinal_ranges
from federation.placement.plans import Assignment
from federation.placement.record import Move, PlannedRange, Record
from federation.placement.reports import APPLIED, NO_REPORT, Report
from federation.placement.rollout.copies import names_of
from federation.placement.rollout.ordinal_steps import Ranges, givers, next_handover
from federation.placement.status.conditions import number


def paced(
    old: Record,
    planned: tuple[Assignment, ...],
    reports: Mapping[str, Report],
    *,
    failed: Collection[str],
    doubted: Collection[str],
) -> tuple[tuple[Assignment, ...], Move | None]:
    """
    Return the assignments of the current step, and the move if it is not over.

    Args:
        failed: clusters whose Pods are replaced without waiting.
        doubted: clusters whose reports may be stale.
    """
    if not old.clusters:  # no cluster was selected for a while, so all Pods still run in the evicting copies
        running = (Assignment(copy.cluster, copy.replicas, ordinal_start=copy.ordinal_start) for copy in old.evicting)
        old = replace(old, clusters=tuple(copy for copy in running if copy.cluster not in failed), evicting=())
    if old.evicting or not has_ordinal_ranges(old.clusters):
        return planned, None
    wanted = ordinal_ranges(planned)
    used = [ordinals for ordinals in wanted.values() if ordinals]
    whole = range(min((part.start for part in used), default=0), max((part.stop for part in used), default=0))
    step: Ranges = {name: common_ordinals(ordinals, whole) for name, ordinals in ordinal_ranges(old.clusters).items()}
    if old.move is None and not givers(step, wanted):
        return planned, None
    moving = old.move.ordinal if old.move is not None else None
    down = {name for name in step if name in failed or not _available(reports.get(name, NO_REPORT))}
    while handover := next_handover(step, wanted, lambda owner, ordinal: owner in down or ordinal == moving):
        step = handover[1]
    if givers(step, wanted) & down:
        return planned, None  # restoring these Pods comes first
    unready = _unready(old, step, reports, {*failed, *doubted})
    if not unready:
        if (handover := next_handover(step, wanted, lambda *_: True)) is None:
            return planned, None
        moving, step = handover
    elif moving is None and not givers(step, wanted):
        return planned, None
    message = f"waits until all Pods in {names_of(unready)} are available" if unready else f"ordinal {moving} moves"
    assigned = _assignments(old, planned, step)
    goal = {assignment.cluster: wanted.get(assignment.cluster, range(0)) for assignment in assigned}
    ranges = tuple(PlannedRange(name, len(ordinals), ordinals.start) for name, ordinals in goal.items())
    return assigned, Move(ranges, moving, message)


def planned_clusters(record: Record) -> tuple[Assignment, ...]:
    """Return the assignments at the end of the current move, which the next plan starts from."""
    if record.move is None:
        return record.clusters
    return tuple(Assignment(part.cluster, part.replicas, ordinal_start=part.start) for part in record.move.clusters)


def _available(report: Report) -> int:
    status = report.status if report.state == APPLIED else None
    return number(status, "availableReplicas" if "availableReplicas" in (status or {}) else "readyReplicas")


def _unready(old: Record, step: Ranges, reports: Mapping[str, Report], untrusted: Collection[str]) -> list[str]:
    """Return the clusters that do not run exactly their Pods, or that a rollout has allowed to replace some."""
    updating = {entry.cluster for entry in old.rollout.clusters if entry.grant} if old.rollout is not None else ()

    def is_steady(name: str, count: int) -> bool:
        report = reports.get(name, NO_REPORT)
        runs = _available(report) == number(report.status, "replicas") == count
        return runs and name not in untrusted and name not in updating

    return sorted(name for name, ordinals in step.items() if ordinals and not is_steady(name, len(ordinals)))


def _assignments(old: Record, planned: tuple[Assignment, ...], step: Ranges) -> tuple[Assignment, ...]:
    leaving = (replace(previous, why="its Pods move to other clusters") for previous in old.clusters)
    known = {previous.cluster: previous for previous in leaving if step[previous.cluster]}
    known |= {assignment.cluster: assignment for assignment in planned}
    return tuple(
        replace(assignment, replicas=len(step[name]), ordinal_start=step[name].start)
        if step.get(name)
        else replace(assignment, replicas=0)
        for name, assignment in sorted(known.items())
    )
