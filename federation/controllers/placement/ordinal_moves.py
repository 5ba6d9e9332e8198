"""
Moves StatefulSet Pods between clusters. Pure.

Each ordinal is a unique identity, so it must terminate in one cluster before it starts in another. Its volumes do not
move.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace

from cluster.machinery.objects import Object
from federation.controllers.placement.reports import APPLIED, NO_REPORT, Report
from federation.placement.plans import Assignment
from federation.placement.record import LeftVolumes, Record
from federation.placement.workloads import replicas_of

RECHECK_SECONDS = 2.0
"""Seconds between checks of whether Pods have terminated."""


def has_ordinal_ranges(assigned: Collection[Assignment]) -> bool:
    """Return whether each cluster has its own ordinal range, as opposed to duplicated or autoscaled replicas."""
    return bool(assigned) and all(one.replicas is not None and one.ordinal_start is not None for one in assigned)


def without_running_ordinals(
    before: Record,
    going: Collection[str],
    assigned: tuple[Assignment, ...],
    reports: Mapping[str, Report],
    unreachable: Collection[str],
) -> tuple[Assignment, ...]:
    """
    Return the current assignments, excluding ordinals that another cluster may still run according to its Pod count.

    Args:
        going: clusters whose copies are being deleted.
        unreachable: clusters that cannot be contacted and are not waited for.
    """
    evicting = [Assignment(one.cluster, one.replicas, ordinal_start=one.ordinal_start) for one in before.evicting]
    had, wanted = _ranges([*before.clusters, *evicting]), _ranges(assigned)
    kept = {name: _common(one, wanted.get(name, range(0))) for name, one in had.items()}
    ending = {name for name, one in had.items() if max(len(one), _pods(reports, name)) > len(kept[name])}
    if not (ending | set(going)) - set(unreachable):
        return assigned
    return tuple(
        replace(one, replicas=len(kept[one.cluster]), ordinal_start=kept[one.cluster].start)
        for one in assigned
        if one.cluster in kept
    )


def left_volumes(
    before: Record, planned: Collection[Assignment], template: Object, members: Collection[str], now: str
) -> tuple[LeftVolumes, ...]:
    """Return the volumes left behind by Pods that moved to other clusters, until they are used again."""
    spec = template.get("spec") or {}
    if not spec.get("volumeClaimTemplates"):
        return ()
    wanted, first = _ranges(planned), (spec.get("ordinals") or {}).get("start") or 0
    every = range(first, first + replicas_of(template))
    found = {one.cluster: one for one in before.left_volumes if one.cluster in members}
    for name, had in _ranges(before.clusters).items():
        here = wanted.get(name, range(0))
        moved = [ordinal for ordinal in had if ordinal in every and ordinal not in here]
        if not moved or name not in members:
            continue
        known = found.get(name)
        start = min(moved[0], known.start) if known else moved[0]
        end = max(moved[-1] + 1, known.start + known.replicas) if known else moved[-1] + 1
        found[name] = LeftVolumes(name, start, end - start, now)
    return tuple(
        one
        for name, one in sorted(found.items())
        if not (one.start in (here := wanted.get(name, range(0))) and one.start + one.replicas - 1 in here)
    )


def _ranges(assignments: Collection[Assignment]) -> dict[str, range]:
    return {
        one.cluster: range(one.ordinal_start, one.ordinal_start + (one.replicas or 0))
        for one in assignments
        if one.ordinal_start is not None
    }


def _common(one: range, other: range) -> range:
    start = max(one.start, other.start)
    return range(start, max(start, min(one.stop, other.stop)))


def _pods(reports: Mapping[str, Report], cluster: str) -> int:
    """Return the number of Pods in a cluster, including terminating ones."""
    report = reports.get(cluster, NO_REPORT)
    count = (report.status or {}).get("replicas") if report.state == APPLIED else 0
    return count if isinstance(count, int) else 0
