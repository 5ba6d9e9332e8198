"""
Computes the next Placement from a plan: which copies to add, keep until replaced, or delete. Pure.

A cluster that had the object stays in `clusters`, `evicting` or `tombstones` until it reports the copy as deleted or
leaves the federation.
"""

import datetime as dt
import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from msgspec.structs import replace

from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time, parse_time
from federation.api.refs import Ref
from federation.controllers.placement.ordinal_moves import (
    RECHECK_SECONDS,
    has_ordinal_ranges,
    left_volumes,
    without_running_ordinals,
)
from federation.controllers.placement.paced_moves import paced
from federation.controllers.placement.replica_ownership import autoscaled_replicas
from federation.controllers.placement.surge import with_replacement_replicas, with_surge
from federation.placement import select
from federation.placement.assignments import PENDING
from federation.placement.kind_rules import NO_RULE, KindRule
from federation.placement.plans import Assignment, OldCopy, Plan
from federation.placement.policies import DIRECTLY, DIVIDED, NEVER, PropagationPolicy
from federation.placement.record import (
    BACKGROUND,
    DELETE,
    DELETED,
    EVICTED,
    MAX_FAULT,
    MAX_REASON,
    NOT_SELECTED,
    ORPHAN,
    OVERWRITE,
    RETAINED_DATA,
    Evicting,
    Move,
    PassedOver,
    PlacedTemplate,
    Record,
    RulePaths,
    Tombstone,
    labels_hash,
)
from federation.placement.reports import APPLIED, GONE, NO_REPORT, Report, are_ready, is_complete
from federation.placement.rollout.job_limits import with_parallelism
from federation.placement.rollout.strategies import strategy_of
from federation.placement.status.passed_over import summarized
from federation.placement.tenancy.allowed_clusters import GRACE_SECONDS
from federation.placement.workloads import JOB, STATEFUL_SET, group_kind, is_finished, pod_template, replicas_of

AUTOSCALER_SETTLE_SECONDS = 600
"""Seconds after which an autoscaler has reacted to a scale-up, so that its own replica count is sufficient."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransitionInput:
    """The inputs to a Placement transition other than the template, policy and plan."""

    now: dt.datetime
    members: Collection[str]
    """Names of all member clusters. Any other cluster has left, and its copies are forgotten."""
    leaving: Collection[str] = frozenset()
    isolated: bool = False
    """The federation considers itself cut off from its members."""
    reports: Mapping[str, Report] = field(default_factory=dict)
    unconfirmed: Collection[str] = frozenset()
    """Clusters that are not ready or have just recovered, whose Pod status may be stale."""
    unreachable: Collection[str] = frozenset()
    """Clusters that are currently unreachable."""
    disallowed: Collection[str] = frozenset()
    """Clusters that the object's namespace does not allow."""
    follows: Mapping[str, str] = field(default_factory=dict)
    """Clusters that need the object as a dependency regardless of its policy, with the reason."""
    overrides_hash: str = ""
    rebalanced: str = ""
    """The rebalance request that the plan fulfills."""
    rule: KindRule = NO_RULE
    """The KindRule for the template's kind."""
    policy_gone: bool = False
    """The policy of the previous placement no longer exists."""


@dataclass(frozen=True, slots=True)
class Decision:
    record: Record
    again: float | None = None
    """Seconds until the decision may change even without an event."""


def decide(
    ref: Ref, template: Object, before: Record | None, plan: Plan, policy: PropagationPolicy, inputs: TransitionInput
) -> Decision:
    """Return the next Placement for an existing template. `before` is the stored Placement."""
    metadata = template["metadata"]
    uid = metadata.get("uid") or ""
    old = before or Record(PlacedTemplate.of(ref, template["apiVersion"], uid))
    if old.uid != uid:
        old = tombstone_all(old, DELETED, inputs.now, members=inputs.members)
    assigned = _compute_assignments(plan, inputs)
    if old.uid == uid:
        assigned = with_surge(
            ref,
            (*old.clusters, *(Assignment(eviction.cluster, eviction.replicas) for eviction in old.evicting)),
            assigned,
            inputs.reports,
            inputs.rule,
            unconfirmed=inputs.unconfirmed,
            pending=_pending_clusters(policy, inputs),
            unplaced=plan.unplaced,
        )
        waiting = {eviction.cluster: eviction.replicas or 0 for eviction in old.evicting}
        assigned = with_replacement_replicas(ref, old.clusters, waiting, assigned, inputs.reports)
    wanted, blocking, move = assigned, frozenset[str](), None
    orphaned = _orphaned_clusters(old, template, plan, inputs)
    volumes = old.left_volumes if old.uid == uid else ()
    if group_kind(template) == JOB:
        assigned, blocking = _job_transition(old, assigned, inputs)
        if old.uid == uid and not plan.unplaced and not blocking and not is_finished(template):
            assigned = _with_current_parallelism(template, old, assigned, policy, inputs)
    elif group_kind(template) == STATEFUL_SET and old.uid == uid and has_ordinal_ranges(assigned):
        stops_first = not plan.unplaced and policy.failover.purge != NEVER
        if not orphaned and (old.move is not None or not plan.unplaced):
            assigned, move = _paced_move(old, assigned, plan, policy, inputs)
        volumes = left_volumes(old, assigned, template, inputs.members, format_time(inputs.now))
        if stops_first or move is not None:
            assigned, blocking = _stateful_set_transition(old, assigned, inputs)
    late = group_kind(template) == STATEFUL_SET and (assigned != wanted or move is not None)
    evicting, dropped, again = _departures(ref, template, old, plan, assigned, policy, inputs, orphaned, blocking)
    tombstones = [
        Tombstone(cluster, uid, why, format_time(inputs.now), ORPHAN if cluster in orphaned else BACKGROUND)
        for cluster, why in sorted(dropped.items())
    ]
    names = {assignment.cluster for assignment in assigned} | {eviction.cluster for eviction in evicting}
    kept = [
        tombstone
        for tombstone in pending_tombstones(old, inputs)
        if tombstone.uid != uid or tombstone.cluster not in names
    ]
    passed_over = summarized({name: why for name, why in plan.passed_over.items() if name not in inputs.follows})
    record = Record(
        template=PlacedTemplate.of(ref, template["apiVersion"], uid, metadata.get("generation")),
        policy=policy.key,
        labels_hash=labels_hash(template) if policy.key else "",
        suspended=policy.suspended,
        suspended_in=policy.suspended_in,
        conflict_resolution=OVERWRITE if policy.overwrite else "",
        deletion_policy=DELETE if policy.delete_with_policy else "",
        overrides_hash=inputs.overrides_hash,
        clusters=tuple(replace(assignment, why=assignment.why[:MAX_REASON]) for assignment in assigned),
        evicting=evicting,
        tombstones=merge_tombstones(kept, tombstones),
        displaced=tuple(assignment for assignment in plan.displaced if assignment.cluster in inputs.members),
        passed_over=tuple(PassedOver(name, why[:MAX_REASON]) for name, why in sorted(passed_over.items())),
        unplaced=plan.unplaced,
        fault=plan.fault[:MAX_FAULT],
        lazy_policy=policy.lazy_spec,
        rebalanced=old.rebalanced if plan.fault else inputs.rebalanced,
        rule=RulePaths.of(inputs.rule.paths),
        kept_replicas=old.kept_replicas if _is_kept(old, template) else None,
        left_volumes=volumes,
        volumes=plan.volumes,
        move=move,
    )
    return Decision(record, min(again or RECHECK_SECONDS, RECHECK_SECONDS) if late else again)


def _pending_clusters(policy: PropagationPolicy, inputs: TransitionInput) -> set[str]:
    """Return the reachable clusters in which a write waits for something other than the end of a suspension."""
    pending = {name for name, report in inputs.reports.items() if report.state == PENDING}
    return set() if policy.suspended else pending - {*policy.suspended_in, *inputs.unreachable}


def _job_transition(
    old: Record, assigned: tuple[Assignment, ...], inputs: TransitionInput
) -> tuple[tuple[Assignment, ...], frozenset[str]]:
    """
    Return a Job's current assignments, and the clusters whose old copies must be deleted first.

    A copy's completions are immutable, so a copy of a different part blocks the new one.
    """
    copies = {copy.cluster: copy for copy in old_copies_of(old, inputs.members, inputs.reports)}
    first = frozenset(
        assignment.cluster
        for assignment in assigned
        if assignment.cluster in copies and not copies[assignment.cluster].fits(assignment)
    )
    return tuple(assignment for assignment in assigned if assignment.cluster not in first), first


def _with_current_parallelism(
    template: Object, old: Record, assigned: tuple[Assignment, ...], policy: PropagationPolicy, inputs: TransitionInput
) -> tuple[Assignment, ...]:
    """Return the parts of a Job after a change to its parallelism. A duplicated Job has the new value already."""
    completions = template["spec"].get("completions")
    whole = all(
        (assignment.replicas, assignment.completions) == (replicas_of(template), completions) for assignment in assigned
    )
    if whole and (completions is not None or policy.division.mode != DIVIDED):
        return assigned
    finished = {name for name, report in inputs.reports.items() if is_complete(template, report)}
    changed = old.generation != template["metadata"].get("generation")
    return with_parallelism(template, assigned, finished, changed=changed)


def _paced_move(
    old: Record, assigned: tuple[Assignment, ...], plan: Plan, policy: PropagationPolicy, inputs: TransitionInput
) -> tuple[tuple[Assignment, ...], Move | None]:
    """Return the current step of a StatefulSet's move. A failover does not wait, and a taint only if it may."""
    hurried = (
        {select.LOST, select.UNREADY} if policy.failover.purge not in (DIRECTLY, NEVER) else select.FAILOVER_REASONS
    )
    failed = {eviction.cluster for eviction in plan.evictions if eviction.reason in hurried} | {*inputs.unreachable}
    failed |= {cluster for cluster in old.holders() if cluster not in inputs.members}
    if policy.failover.purge == NEVER and any(eviction.cluster in failed for eviction in plan.evictions):
        return assigned, None  # the evicted copy keeps running
    deadline = ""
    if outside := set(old.holders()).intersection(inputs.disallowed):
        deadline = old.move.deadline if old.move is not None else ""
        deadline = deadline or format_time(inputs.now + dt.timedelta(seconds=GRACE_SECONDS))
        if parse_time(deadline) <= inputs.now:
            failed |= outside
    assigned, move = paced(old, assigned, inputs.reports, failed=failed, doubted=inputs.unconfirmed)
    return assigned, move and replace(move, deadline=deadline)


def _stateful_set_transition(
    old: Record, assigned: tuple[Assignment, ...], inputs: TransitionInput
) -> tuple[tuple[Assignment, ...], frozenset[str]]:
    """Return a StatefulSet's current assignments, and the clusters whose copies must be deleted first."""
    leaving = {tombstone.cluster for tombstone in pending_tombstones(old, inputs) if tombstone.propagation != ORPHAN}
    now = without_running_ordinals(old, leaving, assigned, inputs.reports, inputs.unreachable)
    holders = {assignment.cluster for assignment in old.clusters} | {eviction.cluster for eviction in old.evicting}
    return now, frozenset(holders - {assignment.cluster for assignment in assigned} - set(inputs.unreachable))


def _is_kept(old: Record, template: Object) -> bool:
    """Return whether the template still has the replica count written when its autoscaler was deleted."""
    return old.kept_replicas is not None and old.kept_replicas.replicas == replicas_of(template)


def tombstone_all(
    record: Record,
    why: str,
    now: dt.datetime,
    propagation: str = BACKGROUND,
    *,
    is_kept: bool = False,
    members: Collection[str] = (),
) -> Record:
    """
    Turn every copy into a tombstone. Existing tombstones are kept.

    A deleted Namespace also gets one for the other `members`, because only they know which claims they have retained.
    """
    names = {assignment.cluster: None for assignment in record.clusters} | {
        eviction.cluster: None for eviction in record.evicting
    }
    new = [Tombstone(name, record.uid, why, format_time(now), propagation, is_kept) for name in names]
    if why == DELETED and propagation != ORPHAN and is_live_namespace(record):
        others = sorted(set(members).difference(names))
        new += [Tombstone(name, record.uid + RETAINED_DATA, why, format_time(now)) for name in others]
    return replace(
        record,
        clusters=(),
        evicting=(),
        tombstones=merge_tombstones(record.tombstones, new),
        displaced=(),
        passed_over=(),
        unplaced=0,
        fault="",
        suspended=False,
        rollout=None,
        move=None,
        data=None,
        follows=None,
        volumes=record.volumes and replace(record.volumes, wait=None),
    )


def is_live_namespace(record: Record) -> bool:
    """Return whether the Placement is that of a Namespace, and does not record its deletion yet."""
    is_recorded = any(each.why == DELETED and each.uid.startswith(record.uid) for each in record.tombstones)
    return (record.template.api_version, record.template.kind) == ("v1", "Namespace") and not is_recorded


def pending_tombstones(record: Record, inputs: TransitionInput) -> tuple[Tombstone, ...]:
    """Return the tombstones that have not been reported as complete."""
    return _pending_tombstones(record, inputs.members, inputs.reports)


def _pending_tombstones(
    record: Record, members: Collection[str], reports: Mapping[str, Report]
) -> tuple[Tombstone, ...]:
    return tuple(
        tombstone
        for tombstone in record.tombstones
        if tombstone.cluster in members
        and not _is_deleted(tombstone, record, reports.get(tombstone.cluster, NO_REPORT))
    )


def old_copies_of(record: Record, members: Collection[str], reports: Mapping[str, Report]) -> tuple[OldCopy, ...]:
    """Return the remaining copies of Job parts that were removed from clusters."""
    leaving = (tombstone for tombstone in _pending_tombstones(record, members, reports) if tombstone.uid == record.uid)
    return (
        *(
            OldCopy(eviction.cluster, eviction.completions)
            for eviction in record.evicting
            if eviction.cluster in members
        ),
        *(OldCopy(tombstone.cluster, None, going=True) for tombstone in leaving),
    )


def _is_deleted(tombstone: Tombstone, record: Record, report: Report) -> bool:
    """
    Return whether the member has deleted the copy.

    A member has one report. If the template was created again, Applied can replace Gone before anyone has read that.
    """
    if report.uid == tombstone.uid:
        return report.state == GONE
    return report.state == APPLIED and report.uid == record.uid and not tombstone.uid.startswith(record.uid)


def merge_tombstones(old: Collection[Tombstone], new: Collection[Tombstone]) -> tuple[Tombstone, ...]:
    """Merge tombstones to one per cluster and UID. The older wins, unless a user deletion replaces an orphaning."""
    merged = {(earlier.cluster, earlier.uid): earlier for earlier in old}
    for tombstone in new:
        known = merged.get((tombstone.cluster, tombstone.uid))
        if known is None or (known.propagation == ORPHAN and tombstone.why == DELETED):
            merged[tombstone.cluster, tombstone.uid] = tombstone
    return tuple(merged.values())


def _compute_assignments(plan: Plan, inputs: TransitionInput) -> tuple[Assignment, ...]:
    by_cluster = {
        assignment.cluster: assignment for assignment in plan.assignments if assignment.cluster in inputs.members
    }
    for cluster, why in inputs.follows.items():
        if cluster in inputs.members:
            by_cluster.setdefault(cluster, Assignment(cluster, why=why))
    return tuple(by_cluster[name] for name in sorted(by_cluster))


def _is_report_current(report: Report, template: Object, *, suspended: bool) -> bool:
    """Return whether a report reflects the current template. An older one may count Pods that are terminating."""
    generation = template["metadata"].get("generation")
    return suspended or generation is None or report.observed is None or report.observed >= generation


def _orphaned_clusters(old: Record, template: Object, plan: Plan, inputs: TransitionInput) -> Collection[str]:
    """
    Return the clusters whose copy is orphaned because its policy was deleted and the next policy does not select them.

    This excludes clusters that were already evicting or that only get no share of the replicas. It is empty if the
    object's labels changed, since the object would then have moved even if the old policy still existed.
    """
    if not inputs.policy_gone or old.delete_with_policy or old.labels_hash not in ("", labels_hash(template)):
        return ()
    not_meant = {eviction.cluster for eviction in plan.evictions if eviction.reason == select.NOT_SELECTED}
    return not_meant & {previous.cluster for previous in old.clusters}


def _departures(
    ref: Ref,
    template: Object,
    old: Record,
    plan: Plan,
    assigned: Collection[Assignment],
    policy: PropagationPolicy,
    inputs: TransitionInput,
    orphaned: Collection[str],
    blocking: Collection[str],
) -> tuple[tuple[Evicting, ...], dict[str, str], float | None]:
    """
    Return the evicting clusters, the clusters to delete from with their reasons, and the seconds until a recheck.

    `blocking` lists clusters whose copies must be deleted before any replacement starts.
    """
    departures = _departing_copies(old, plan, assigned, inputs)
    if old.tombstones and _recalls_deletions(template, assigned, policy):
        departures += _undelivered_deletions(template, old, assigned, inputs)
    if not departures:
        return (), {}, None
    replaced, grace = _replacement(ref, template, plan, assigned, policy, inputs)
    waits = pod_template(template) is not None and not replaced
    evicting, dropped, delays = [], {}, []
    for departure in departures:
        cluster, evicted = departure.cluster, departure.reason in select.FAILOVER_REASONS
        purge = policy.failover.purge if evicted else ""
        left = math.inf if grace is None else grace - (inputs.now - parse_time(departure.since)).total_seconds()
        if cluster in inputs.leaving:
            evicting.append(departure)  # the leave procedure cleans up
        elif cluster in orphaned:
            dropped[cluster] = NOT_SELECTED  # the orphaned copy keeps running and needs no replacement
        elif (inputs.isolated and waits) or purge == NEVER:
            evicting.append(departure)  # an isolated federation cannot assess member health
        elif waits and cluster not in blocking and left > 0 and purge != DIRECTLY:
            evicting.append(departure)
            delays.append(left)
        else:
            dropped[cluster] = EVICTED if evicted else NOT_SELECTED
    evicting.sort(key=lambda eviction: eviction.cluster)
    return tuple(evicting), dropped, min(filter(math.isfinite, delays), default=None)


def _departing_copies(
    old: Record, plan: Plan, assigned: Collection[Assignment], inputs: TransitionInput
) -> list[Evicting]:
    """Return the copies in members that are no longer assigned, by cluster name."""
    reasons = {eviction.cluster: eviction.reason for eviction in plan.evictions}
    names = {assignment.cluster for assignment in assigned}
    known = {eviction.cluster: eviction for eviction in old.evicting if eviction.cluster not in names}
    for previous in old.clusters:
        if previous.cluster not in names:
            reason = reasons.get(previous.cluster, select.NOT_SELECTED)
            count = previous.running if previous.initial is None else autoscaled_replicas(previous, inputs.reports)
            known[previous.cluster] = Evicting(
                previous.cluster, count, format_time(inputs.now), reason, previous.completions, previous.ordinal_start
            )
    return [known[cluster] for cluster in sorted(known) if cluster in inputs.members]


def _recalls_deletions(template: Object, assigned: Collection[Assignment], policy: PropagationPolicy) -> bool:
    """Return whether the kind allows it, and departing copies stay for as long as their replacements are unready."""
    is_patient = policy.failover.purge not in (DIRECTLY, NEVER) and policy.failover.grace_period_seconds is None
    is_counted = bool(assigned) and all(assignment.replicas is not None for assignment in assigned)
    return strategy_of(template).recalls_deletions and is_patient and is_counted


def _undelivered_deletions(
    template: Object, old: Record, assigned: Collection[Assignment], inputs: TransitionInput
) -> list[Evicting]:
    """Return the replaced copies that unreachable members still run. They wait again if the others lack Pods."""
    reasons = {EVICTED: select.LOST, NOT_SELECTED: select.NOT_SELECTED}
    names = set(inputs.unreachable) - {*inputs.leaving, *inputs.disallowed, *(copy.cluster for copy in assigned)}
    return [
        Evicting(tombstone.cluster, None, tombstone.since, reasons[tombstone.why])
        for tombstone in pending_tombstones(old, inputs)
        if tombstone.cluster in names and tombstone.uid == template["metadata"].get("uid")
        if tombstone.why in reasons and tombstone.propagation != ORPHAN
    ]


def _replacement(
    ref: Ref,
    template: Object,
    plan: Plan,
    assigned: Collection[Assignment],
    policy: PropagationPolicy,
    inputs: TransitionInput,
) -> tuple[bool, int | None]:
    """Return whether the assigned copies are ready, and the seconds that a departing copy waits for that at most."""
    grace = policy.failover.grace_period_seconds
    if plan.unplaced or not assigned:
        return False, grace
    trusted = {
        cluster: report
        for cluster, report in inputs.reports.items()
        if cluster not in inputs.unconfirmed
        and _is_report_current(report, template, suspended=cluster in policy.suspended_in)
    }
    as_scaled = [replace(assignment, least=None) for assignment in assigned if assignment.least is not None]
    if as_scaled and are_ready(ref, as_scaled, trusted, inputs.rule):
        grace = AUTOSCALER_SETTLE_SECONDS if grace is None else min(grace, AUTOSCALER_SETTLE_SECONDS)
    return are_ready(ref, assigned, trusted, inputs.rule), grace
