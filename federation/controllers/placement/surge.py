"""
Keeps replicas running in their old cluster until their replacements are ready. Pure.

A plan gives the final distribution. During the transition, a cluster that gives up replicas keeps its ready ones as
surge, whether the cause is a failback, a policy change or a rebalance.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace

from federation.api.refs import Ref
from federation.controllers.placement.replica_ownership import autoscaled_replicas
from federation.controllers.placement.reports import NO_REPORT, Report, ready_replicas
from federation.placement.kind_rules import NO_RULE, KindRule
from federation.placement.plans import Assignment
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
    unplaced: int = 0,
) -> tuple[Assignment, ...]:
    """
    Return the assignments with enough surge to keep the desired number of replicas ready, if that many were ready.

    Pods in `unconfirmed` clusters do not count as replacements yet. `unplaced` is the number of unassigned replicas.
    StatefulSets and Jobs have no surge, because their Pods are unique and their parts do not move.
    """
    if (ref.group, ref.kind) in (JOB, STATEFUL_SET) or any(one.replicas is None for one in assigned):
        return assigned
    had = {one.cluster: one for one in before}
    ready, existing = {}, {}
    for one in assigned:
        report = reports.get(one.cluster, NO_REPORT)
        ready[one.cluster] = ready_replicas(ref, had.get(one.cluster, one), report, rule)
        existing[one.cluster] = max(ready[one.cluster], ready_replicas(ref, Assignment(one.cluster), report, rule))
    lacking = unplaced + sum(
        max(0, (one.replicas or 0) - (one.cluster not in unconfirmed) * ready[one.cluster]) for one in assigned
    )
    left, found = lacking, []
    for one in assigned:
        more = max(0, ready[one.cluster] - (one.replicas or 0))
        if one.cluster in unconfirmed:
            found.append(replace(one, surge=min(lacking, more)))  # these Pods may not exist, so they cover no shortfall
            continue
        found.append(replace(one, surge=min(left, more)))
        left -= min(left, more)
    # Replicas that a cluster was already scaling down may or may not still exist, so they cover no shortfall either.
    return tuple(
        replace(one, surge=max(one.surge, min(left + one.surge, existing[one.cluster] - (one.replicas or 0))))
        for one in found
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
    names = {one.cluster for one in assigned}
    if not assigned or any(one.replicas is not None or one.initial is None for one in assigned):
        return assigned
    going = [one for one in before if one.cluster not in names]
    waiting = {name: count for name, count in evicting.items() if name not in names}
    if not going and not waiting:
        return tuple(replace(one, least=None) for one in assigned)
    known = {one.cluster: one for one in before}
    total = sum(max(autoscaled_replicas(one, reports), one.least or 0) for one in going)
    if not any(one.least for one in before if one.cluster in names):
        total += sum(waiting.values())  # not accounted for yet
    more = divide_proportionally(total, dict.fromkeys(names, 1), key=str(ref))
    found = []
    for one in assigned:
        had, least = known.get(one.cluster), None
        existing = had is not None or one.cluster in evicting
        if had is not None:
            least = had.least
        if more[one.cluster]:
            # The initial count may not have reached the cluster yet.
            begins = 0 if one.scaled else (had or one).initial or 0
            least = least or (max(autoscaled_replicas(had or one, reports), begins) if existing else 0)
            least = max(least + more[one.cluster], 0 if one.scaled else one.initial or 0)
        initial = one.initial if existing else max(one.initial or 0, least or 0)
        found.append(replace(one, least=least, initial=initial))
    return tuple(found)
