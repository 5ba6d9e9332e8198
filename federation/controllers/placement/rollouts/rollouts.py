"""
Adds the rollout to each Placement that the placement controller has decided, and says when to look again.

Workloads always have one. Other kinds have one if a policy stages them. For PodDisruptionBudgets and Jobs it holds only
each cluster's part of their limits. See federation/decisions/0014-rollouts.md.
"""

import datetime as dt
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace

import orjson
from msgspec import structs

from cluster.api.acme.names import is_managed_secret
from cluster.machinery.objects import Object
from federation.api.refs import Ref, ref_of, ref_of_template
from federation.caches.fleet import Fleet
from federation.caches.policy_index import PolicyIndex
from federation.caches.templates import Templates
from federation.controllers.placement.decide import Decision
from federation.controllers.placement.rollouts.configuration import (
    Configuration,
    cause_of,
    outdated_clusters,
    staged_with,
    versions_of,
)
from federation.controllers.placement.rollouts.disruption_budgets import DisruptionBudgets, is_duplicated
from federation.controllers.placement.rollouts.observation import Observer
from federation.controllers.placement.rollouts.snapshots import SnapshotContents, Snapshots
from federation.controllers.placement.rollouts.updates import Update
from federation.placement.policies import PropagationPolicy
from federation.placement.record import Record
from federation.placement.rollout.disruptions import DISRUPTION_BUDGET
from federation.placement.rollout.inputs import Relations
from federation.placement.rollout.job_limits import failure_limits
from federation.placement.rollout.phases import Phase, State
from federation.placement.rollout.revisions import ROLLING_KINDS, SNAPSHOT_KINDS, with_content
from federation.placement.rollout.state import Rollout
from federation.placement.rollout.strategies import strategy_of
from federation.placement.template_info import TemplateInfo
from federation.placement.workloads import AUTOSCALER, BACKUP_SCHEDULE, DIVIDED_KINDS, JOB, QUOTA, is_finished

TIMER_SECONDS, APPROVAL_SECONDS, RECHECK_SECONDS = 1.0, 3.0, 10.0
"""Seconds between checks: while a stage runs, while it awaits approval, and while any other cluster is outdated."""
NEVER_STAGED = frozenset(
    {
        *(DIVIDED_KINDS - ROLLING_KINDS),
        AUTOSCALER,
        BACKUP_SCHEDULE,
        QUOTA,
        DISRUPTION_BUDGET,
        ("", "Namespace"),
        ("", "PersistentVolume"),
        ("", "PersistentVolumeClaim"),
        ("apiextensions.k8s.io", "CustomResourceDefinition"),
    }
)
"""Kinds whose numbers are shared among clusters, or whose changes cannot be taken back."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rollouts:
    templates: Templates
    fleet: Fleet
    index: PolicyIndex
    configuration: Configuration
    budgets: DisruptionBudgets
    snapshots: Snapshots
    lacking_objects: Callable[[TemplateInfo], Iterable[str]]
    now: Callable[[], dt.datetime]

    async def with_rollout(self, info: TemplateInfo, template: Object, decision: Decision) -> Decision:
        """Return the decision with its rollout. `template` is not interpreted by a KindRule."""
        contents = self.snapshots.contents(info.ref, template)
        rollout, again = self._next(info, template, decision.record, contents)
        if rollout is not None and (info.ref.group, info.ref.kind) in SNAPSHOT_KINDS:
            await self.snapshots.keep(info.ref, template)
            for name in sorted(rollout.snapshots & contents.added.keys()):
                await self.snapshots.keep(info.ref, with_content(template, contents.added[name]))
        waits = [delay for delay in (again, decision.again) if delay is not None]
        return Decision(structs.replace(decision.record, rollout=rollout), min(waits, default=None))

    async def prune(self, ref: Ref, before: Record | None, after: Record | None) -> None:
        """Delete the snapshots that a ConfigMap's or Secret's Placement no longer needs."""
        old, new = (record.rollout.snapshots if record and record.rollout else set[str]() for record in (before, after))
        if (ref.group, ref.kind) in SNAPSHOT_KINDS and old != new:
            await self.snapshots.prune(ref, old, new)

    def affected(self, ref: Ref, before: Record | None, after: Record) -> Iterator[Ref]:
        """Yield the objects whose rollouts depend on what has changed in this one's Placement."""
        old, new = (record.rollout or Rollout() if record else Rollout() for record in (before, after))
        if (old.stages, old.cause, old.approved) != (new.stages, new.cause, new.approved) and (
            old.stages or new.stages
        ):
            needed = self.configuration.dependencies.needed_by(ref)
            yield from (dependency for dependency in needed if (dependency.group, dependency.kind) in SNAPSHOT_KINDS)
            if (ref.group, ref.kind) in SNAPSHOT_KINDS:
                yield from self.configuration.dependencies.dependents(ref)
        if (ref.group, ref.kind) in DIVIDED_KINDS | ROLLING_KINDS and (not before or before.clusters != after.clusters):
            yield from map(ref_of, self.templates.list_kind(*DISRUPTION_BUDGET, ref.namespace))

    def _next(
        self, info: TemplateInfo, template: Object, record: Record, contents: SnapshotContents
    ) -> tuple[Rollout | None, float | None]:
        kind, old = (info.ref.group, info.ref.kind), info.before.rollout if info.before is not None else None
        if record.follows is not None and record.follows.replicas is not None:
            return None, None  # a promotion is an override, and must not wait for a stage or a lost cluster
        if kind == DISRUPTION_BUDGET:
            return self.budgets.share(info, record, self.index.overrides_for(template), self.now())
        if kind == JOB:
            return _job_limits(info, record, old), None
        if is_managed_secret(template):
            return None, None  # a renewed certificate must not wait for an approval
        policy = info.policy
        if kind in SNAPSHOT_KINDS and not policy.rollout:
            policy = self.configuration.staging_policy(info.ref) or policy
        if policy.fault and old is not None and old.stages:
            return old, RECHECK_SECONDS  # its stages are unknown, so no cluster may advance
        unfinished = old is not None and bool(old.stage)  # removing the stages does not release its revision
        if kind in NEVER_STAGED or not (policy.rollout or kind in ROLLING_KINDS or unfinished):
            return None, None
        rollout, again = self._advance(info, template, record, policy, contents)
        return (rollout, again) if rollout.stages or kind in ROLLING_KINDS else (None, None)

    def _advance(
        self,
        info: TemplateInfo,
        template: Object,
        record: Record,
        policy: PropagationPolicy,
        contents: SnapshotContents,
    ) -> tuple[Rollout, float | None]:
        overrides = self.index.overrides_for(template) if record.overrides_hash else ()
        unconfirmed, _ = self.fleet.unconfirmed(assignment.cluster for assignment in record.clusters)
        strategy, members = strategy_of(template), self.fleet.members
        unfit = self.fleet.unfit(info.ref).union(self.lacking_objects(info)) if policy.rollout else frozenset()
        update = Update(
            Observer(info, template, strategy, record, members, overrides, policy.rollout, unconfirmed, unfit, contents)
        )
        if strategy.is_configuration:
            relations = self._follow_users(info.ref, update, policy)
        else:
            relations = self._follow_configuration(template, update, policy)
        rollout = update.advanced(self.now(), relations, policy.key, policy_lost=self._is_policy_lost(update.old))
        if rollout.phase == Phase.AWAITING_APPROVAL:
            return rollout, APPROVAL_SECONDS
        if rollout.phase in (Phase.PROGRESSING, Phase.SOAKING) and (
            rollout.stage or any(copy.blocked_by for copy in update.copies)
        ):
            return rollout, TIMER_SECONDS
        assigned = {assignment.cluster for assignment in record.clusters}
        outdated_copies = any(entry.state != State.UPDATED for entry in rollout.clusters if entry.cluster in assigned)
        return rollout, RECHECK_SECONDS if outdated_copies or update.holds_ordinals else None

    def _follow_users(self, ref: Ref, update: Update, policy: PropagationPolicy) -> Relations:
        users = self.configuration.users_of(ref)
        cause = cause_of(update.own_cause, users)
        restarts = update.old is not None and update.old.cause != cause
        update.copies = [
            self.configuration.gated_by_users(copy, users, policy.key, restarts=restarts) for copy in update.copies
        ]
        return self.configuration.relations_to_users(cause, users, policy.key, restarts=restarts)

    def _follow_configuration(self, template: Object, update: Update, policy: PropagationPolicy) -> Relations:
        used = self.configuration.used_by(template)
        outdated = outdated_clusters(staged_with(used, policy), self.index.overrides_hash)
        update.copies = [
            replace(copy, blocked_by=copy.blocked_by or outdated.get(copy.cluster, "")) for copy in update.copies
        ]
        return Relations(cause=cause_of(update.own_cause, used), versions=versions_of(used))

    def _is_policy_lost(self, old: Rollout | None) -> bool:
        """Return whether stages that no longer apply went away other than by an edit that removed them."""
        if old is None or not old.policy:
            return False
        policy = self.index.get(old.policy)
        return policy is None or bool(policy.rollout)


def _job_limits(info: TemplateInfo, record: Record, old: Rollout | None) -> Rollout | None:
    completions = info.template["spec"].get("completions")
    if is_duplicated(info.template, record) and all(
        assignment.completions == completions for assignment in record.clusters
    ):
        return None
    reports = {name: report for name, report in info.reports.items() if report.uid == record.uid}
    statuses = {
        assignment.cluster: reports[assignment.cluster].status if assignment.cluster in reports else None
        for assignment in record.clusters
    }
    entries = failure_limits(info.template, statuses, old.clusters if old is not None else ())
    return Rollout(clusters=entries) if entries else None


def follows_reports(placement: Object) -> bool:
    """Return whether the members' reports can change a Placement's rollout."""
    spec, ref = placement["spec"], ref_of_template(placement)
    if (ref.group, ref.kind) == JOB:
        statuses = [entry.get("status") or {} for entry in (placement.get("status") or {}).get("clusters") or ()]
        idle = any(not entry.get("replicas") for entry in spec.get("clusters") or ())
        return idle or any(status.get("failed") or is_finished({"status": status}) for status in statuses)
    entries = (spec.get("rollout") or {}).get("clusters") or ()
    return any(entry.get("state") != State.UPDATED or "settings" in entry for entry in entries)


def held_templates(template: Object, record: Record | None) -> Iterable[Object]:
    """Return a workload at each other revision that a cluster runs or may return to."""
    rollout = record.rollout if record is not None else None
    if rollout is None or (ref_of(template).group, template["kind"]) in SNAPSHOT_KINDS:
        return ()
    held = (text for name, text in rollout.contents.items() if name != rollout.target)
    return [with_content(template, orjson.loads(text)) for text in held]
