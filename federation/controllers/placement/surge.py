"""
Keeps replicas running in their old cluster until their replacements are ready. Pure.

A plan gives the final distribution. During the transition, a cluster that gives up replicas keeps its ready ones as
surge, whether the cause is a failback, a policy change or a rebalance.
"""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from federation.api.refs import Ref
from federation.controllers.placement.replica_ownership import autoscaled_replicas
from federation.placement.kind_rules import NO_RULE, KindRule
from federation.placement.plans import Assignment
from federation.placement.reports import NO_REPORT, Report, ready_replicas
from federation.placement.split_replicas import divide_proportionally
from federation.placement.workloads import JOB, STATEFUL_SET


def with_surge(
    ref: Ref,
    before: Collection[Assignment],
    assigned: tuple[Assignment, ...],
    reports: Mapping[str, Report],
    rule: KindRule = NO_RULE,
    *,
    unconfirmed: Collection[str] = (),
    pending: Collection[str] = (),
    unplaced: int = 0,
) -> tuple[Assignment, ...]:
    """
    Return the assignments with enough surge to keep the desired number of replicas ready, if that many were ready.

    Pods in `unconfirmed` clusters do not count as replacements yet. `unplaced` is the number of unassigned replicas.
    `pending` clusters report no Pods, for example after a restore, so that any of theirs may be ready.
    StatefulSets and Jobs have no surge, because their Pods are unique and their parts do not move.
    """
    if (ref.group, ref.kind) in (JOB, STATEFUL_SET) or any(assignment.replicas is None for assignment in assigned):
        return assigned
    previous = {assignment.cluster: assignment for assignment in before}
    ready, existing = {}, {}
    for current in assigned:
        report = reports.get(current.cluster, NO_REPORT)
        ready[current.cluster] = ready_replicas(ref, previous.get(current.cluster, current), report, rule)
        existing[current.cluster] = max(
            ready[current.cluster], ready_replicas(ref, Assignment(current.cluster), report, rule)
        )
        if current.cluster in pending and current.cluster in previous:
            existing[current.cluster] = previous[current.cluster].running or 0
    lacking = unplaced + sum(
        max(0, (assignment.replicas or 0) - (assignment.cluster not in unconfirmed) * ready[assignment.cluster])
        for assignment in assigned
    )
    left, updated = lacking, []
    for current in assigned:
        more = max(0, ready[current.cluster] - (current.replicas or 0))
        if current.cluster in unconfirmed:
            updated.append(
                replace(current, surge=min(lacking, more))
            )  # these Pods may not exist, so they cover no shortfall
            continue
        updated.append(replace(current, surge=min(left, more)))
        left -= min(left, more)
    # Replicas that a cluster was already scaling down may or may not still exist, so they cover no shortfall either.
    return tuple(
        replace(
            assignment,
            surge=max(
                assignment.surge,
                min(left + assignment.surge, existing[assignment.cluster] - (assignment.replicas or 0)),
            ),
        )
        for assignment in updated
    )


def with_replacement_replicas(
    ref: Ref,
    before: Collection[Assignment],
    evicting: Mapping[str, int],
    assigned: tuple[Assignment, ...],
    reports: Mapping[str, Report],
) -> tuple[Assignment, ...]:
    """
    Scale up the remaining clusters of an autoscaled workload before the copies in other clusters are deleted.

    Each autoscaler sees only its own cluster and would react only after the other copies are gone. It takes over again
    afterwards. `evicting` has the replicas of the clusters that are already evicting.
    """
    names = {assignment.cluster for assignment in assigned}
    if not assigned or any(assignment.replicas is not None or assignment.initial is None for assignment in assigned):
        return assigned
    leaving = [assignment for assignment in before if assignment.cluster not in names]
    waiting = {name: count for name, count in evicting.items() if name not in names}
    if not leaving and not waiting:
        return tuple(replace(assignment, least=None) for assignment in assigned)
    known = {assignment.cluster: assignment for assignment in before}
    total = sum(max(autoscaled_replicas(assignment, reports), assignment.least or 0) for assignment in leaving)
    if not any(assignment.least for assignment in before if assignment.cluster in names):
        total += sum(waiting.values())  # not accounted for yet
    more = divide_proportionally(total, dict.fromkeys(names, 1), key=str(ref))
    updated = []
    for current in assigned:
        previous, least = known.get(current.cluster), None
        existing = previous is not None or current.cluster in evicting
        if previous is not None:
            least = previous.least
        if more[current.cluster]:
            # The initial count may not have reached the cluster yet.
            begins = 0 if current.scaled else (previous or current).initial or 0
            least = least or (max(autoscaled_replicas(previous or current, reports), begins) if existing else 0)
            least = max(least + more[current.cluster], 0 if current.scaled else current.initial or 0)
        initial = current.initial if existing else max(current.initial or 0, least or 0)
        updated.append(replace(current, least=least, initial=initial))
    return tuple(updated)
