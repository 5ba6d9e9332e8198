"""
Moves StatefulSet Pods between clusters. Pure.

Each ordinal is a unique identity, so it must terminate in one cluster before it starts in another. Its volumes do not
move.
"""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from cluster.machinery.objects import Object
from federation.placement.plans import Assignment
from federation.placement.record import LeftVolumes, Record
from federation.placement.reports import APPLIED, NO_REPORT, Report
from federation.placement.workloads import replicas_of

RECHECK_SECONDS = 2.0
"""Seconds between checks of whether Pods have terminated."""


def has_ordinal_ranges(assigned: Collection[Assignment]) -> bool:
    """Return whether each cluster has its own ordinal range, as opposed to duplicated or autoscaled replicas."""
    return bool(assigned) and all(
        assignment.replicas is not None and assignment.ordinal_start is not None for assignment in assigned
    )


def without_running_ordinals(
    before: Record,
    leaving: Collection[str],
    assigned: tuple[Assignment, ...],
    reports: Mapping[str, Report],
    unreachable: Collection[str],
) -> tuple[Assignment, ...]:
    """
    Return the current assignments, excluding ordinals that another cluster may still run according to its Pod count.

    Args:
        leaving: clusters whose copies are being deleted.
        unreachable: clusters that cannot be contacted and are not waited for.
    """
    evicting = [
        Assignment(eviction.cluster, eviction.replicas, ordinal_start=eviction.ordinal_start)
        for eviction in before.evicting
    ]
    previous, wanted = ordinal_ranges([*before.clusters, *evicting]), ordinal_ranges(assigned)
    kept = {name: common_ordinals(ordinals, wanted.get(name, range(0))) for name, ordinals in previous.items()}
    ending = {name for name, ordinals in previous.items() if max(len(ordinals), _pods(reports, name)) > len(kept[name])}
    if not (ending | set(leaving)) - set(unreachable):
        return assigned
    return tuple(
        replace(assignment, replicas=len(kept[assignment.cluster]), ordinal_start=kept[assignment.cluster].start)
        for assignment in assigned
        if assignment.cluster in kept
    )


def left_volumes(
    before: Record, planned: Collection[Assignment], template: Object, members: Collection[str], now: str
) -> tuple[LeftVolumes, ...]:
    """Return the volumes left behind by Pods that moved to other clusters, until they are used again."""
    spec = template.get("spec") or {}
    if not spec.get("volumeClaimTemplates"):
        return ()
    wanted, first = ordinal_ranges(planned), (spec.get("ordinals") or {}).get("start") or 0
    all_ordinals = range(first, first + replicas_of(template))
    by_cluster = {left.cluster: left for left in before.left_volumes if left.cluster in members}
    for name, previous in ordinal_ranges(before.clusters).items():
        current = wanted.get(name, range(0))
        moved = [ordinal for ordinal in previous if ordinal in all_ordinals and ordinal not in current]
        if not moved or name not in members:
            continue
        known = by_cluster.get(name)
        start = min(moved[0], known.start) if known else moved[0]
        end = max(moved[-1] + 1, known.start + known.replicas) if known else moved[-1] + 1
        by_cluster[name] = LeftVolumes(name, start, end - start, now)
    return tuple(
        left
        for name, left in sorted(by_cluster.items())
        if not (left.start in (current := wanted.get(name, range(0))) and left.start + left.replicas - 1 in current)
    )


def ordinal_ranges(assignments: Collection[Assignment]) -> dict[str, range]:
    return {
        assignment.cluster: range(assignment.ordinal_start, assignment.ordinal_start + (assignment.replicas or 0))
        for assignment in assignments
        if assignment.ordinal_start is not None
    }


def common_ordinals(first: range, other: range) -> range:
    start = max(first.start, other.start)
    return range(start, max(start, min(first.stop, other.stop)))


def _pods(reports: Mapping[str, Report], cluster: str) -> int:
    """Return the number of Pods in a cluster, including terminating ones."""
    report = reports.get(cluster, NO_REPORT)
    count = (report.status or {}).get("replicas") if report.state == APPLIED else 0
    return count if isinstance(count, int) else 0
