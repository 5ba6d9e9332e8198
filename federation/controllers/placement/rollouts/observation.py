"""Describes the copy in each cluster for a rollout, from the template, its overrides and the reports. Pure."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from msgspec import structs

from cluster.machinery.objects import Object
from cluster.machinery.tolerations import first_untolerated
from federation.caches.fleet import LEAVING
from federation.controllers.placement.paced_moves import planned_clusters
from federation.controllers.placement.rollouts.snapshots import SnapshotContents
from federation.placement.assignments import APPLIED, CONFLICT, FAILED
from federation.placement.kind_rules import value_at, with_value
from federation.placement.members import Member
from federation.placement.plans import Assignment
from federation.placement.policies import OverridePolicy
from federation.placement.record import EVICTED, Record
from federation.placement.rendering.overrides import override
from federation.placement.rendering.render import render
from federation.placement.reports import NO_REPORT, Report, is_ready
from federation.placement.rollout.copies import Copy, Pods
from federation.placement.rollout.override_patches import as_snapshot_content, overrides_patch
from federation.placement.rollout.revisions import content_of, patch_between, with_content
from federation.placement.rollout.stages import Stages
from federation.placement.rollout.state import ClusterRollout, Version
from federation.placement.rollout.strategies import Strategy
from federation.placement.select import FAILOVER_REASONS
from federation.placement.status.conditions import number
from federation.placement.template_info import TemplateInfo

DEADLINE_EXCEEDED, DONE = "ProgressDeadlineExceeded", "NewReplicaSetAvailable"
"""Reasons of a Deployment's Progressing condition."""


@dataclass(frozen=True, slots=True)
class Observer:
    info: TemplateInfo
    template: Object
    """The template as stored, without the interpretation of a KindRule."""
    strategy: Strategy
    record: Record
    members: Mapping[str, Member]
    overrides: Sequence[OverridePolicy]
    stages: Stages
    unconfirmed: Collection[str]
    unfit: Collection[str]
    """The clusters in which none of the object's Pods can run."""
    snapshots: SnapshotContents

    def version(self, assignment: Assignment, revision: str, content: Object) -> tuple[Version, int | None] | None:
        """Return a cluster's version of a revision and its replicas after overrides, or None if these fail."""
        partition, paths = self.strategy.partition, self.record.paths
        if not self.overrides:
            return Version(revision, "", partition, None if self.strategy.replaces_pods else ""), assignment.running
        template = with_content(self.template, content)
        if (count := value_at(self.template, paths.replicas)) is not None:
            template = with_value(template, paths.replicas, count)
        rendered = render(template, assignment, paths)
        result = override(rendered, self.members[assignment.cluster], self.overrides, self.record.data_cluster)
        if result.fault:
            return None
        if not self.strategy.replaces_pods:
            overrides = overrides_patch(rendered, result.obj, paths)
            if overrides and self.strategy.is_configuration:
                overrides = self.snapshots.add(as_snapshot_content(overrides))
            return Version(revision, overrides=overrides), assignment.running
        replicas = (result.obj.get("spec") or {}).get("replicas")
        patch = patch_between(content, content_of(result.obj))
        return Version(revision, patch, partition), replicas if isinstance(replicas, int) else None

    def with_overrides_that_fit(self, assignment: Assignment, content: Object) -> "Observer":
        """Leave out the overrides that fail on this content, because they were written for a later revision."""
        fitting = replace(self, overrides=())
        for policy in self.overrides:
            candidate = replace(self, overrides=(*fitting.overrides, policy))
            if candidate.version(assignment, "", content) is not None:
                fitting = candidate
        return fitting

    def copy(self, assignment: Assignment, entry: ClusterRollout, revision: str, content: Object) -> Copy:
        member = self.members[assignment.cluster]
        report = self.report(assignment.cluster)
        known_version = self.version(assignment, revision, content)
        target, replicas = known_version or (entry.runs if entry.runs.revision == revision else Version(revision), None)
        pods = _pods(self.strategy, assignment, report, replicas) if self.strategy.replaces_pods else Pods()
        copy = Copy(
            cluster=assignment.cluster,
            target=target,
            stage=self.stages.stage_of(member),
            pods=pods,
            offset=max(0, (assignment.ordinal_start or 0) - first_ordinal(self.template)),
            step=confirmed_step(report, self.record.generation),
            healthy=not pods.missing
            if self.strategy.replaces_pods
            else is_ready(self.info.ref, assignment, report, self.info.rule),
            lost=not member.reachable,
            suspect=not member.ready,
            doubted=assignment.cluster in self.unconfirmed,
            suspended=self.record.suspended or assignment.cluster in self.record.suspended_in,
            absent=report.state in (CONFLICT, FAILED) and report.status is None,
            problem=report.message if report.state in (CONFLICT, FAILED) else "",
            failure="the Deployment exceeded its progress deadline" if _reason(report) == DEADLINE_EXCEEDED else "",
            blocked_by="" if known_version else "a valid override",
        )
        if target.partition and copy.partition(target) >= max(1, pods.wanted):
            # All its ordinals are below the partition.
            return replace(copy, target=structs.replace(entry.runs, partition=target.partition))
        return copy

    def evacuated(self) -> dict[str, str]:
        """Return the stage of each cluster that should run the object, but has lost its copy or its replicas."""
        names = {*self._troubled(), *self.emptied()}
        return {name: self.stages.stage_of(self.members[name]).name for name in names}

    def emptied(self) -> tuple[str, ...]:
        """
        Return the clusters that lost their replicas by trouble or during their stage, and have not got any back.

        Replicas need not return when the trouble ends. A rebalance that gives a cluster none ends the wait for it.
        """
        before = self.info.before
        if before is None or (old := before.rollout) is None:
            return ()
        if not self.stages:  # the policy may come back
            return tuple(name for name in old.emptied if name in self.members.keys() - _running(self.record.clusters))
        if not (vacant := self._vacant()):
            return ()
        troubled = self._troubled()
        names = set(old.emptied)
        if self.record.rebalanced != before.rebalanced and not old.approved:
            names &= {*troubled, *self.unfit, *_running(planned_clusters(self.record))}
        for name in vacant & _running(before.clusters):
            if name in troubled or name in self.unfit or self.stages.stage_of(self.members[name]).name == old.stage:
                names.add(name)
        return tuple(sorted(names & vacant))

    def _vacant(self) -> set[str]:
        """Return the clusters that a policy with stages selects, but that run nothing of the object."""
        return {
            name
            for name in (self.members.keys() - _running(self.record.clusters) if self.stages else ())
            if self.members[name].phase != LEAVING
            if any(group.matches(self.members[name]) for group in self.info.policy.affinities)
        }

    def _troubled(self) -> set[str]:
        """Return the clusters that are vacant because of a failover, a taint or an unfinished move."""
        record, tolerations = self.record, self.info.policy.tolerations
        moved = {displaced.cluster for displaced in record.displaced} | _running(planned_clusters(record))
        moved |= {eviction.cluster for eviction in record.evicting if eviction.reason in FAILOVER_REASONS}
        moved |= {tombstone.cluster for tombstone in record.tombstones if tombstone.why == EVICTED}
        return {
            name
            for name in self._vacant()
            if name in moved or first_untolerated(tolerations, self.members[name].taints, ["NoExecute"])
        }

    def report(self, cluster: str) -> Report:
        report = self.info.reports.get(cluster, NO_REPORT)
        return report if report.uid == self.record.uid else NO_REPORT


def _running(assignments: Sequence[Assignment]) -> set[str]:
    return {assignment.cluster for assignment in assignments if assignment.replicas != 0}


def first_ordinal(template: Object) -> int:
    return number((template.get("spec") or {}).get("ordinals"), "start")


def confirmed_step(report: Report, generation: int | None) -> int | None:
    """Return the step that a report's status describes, as `Copy.step` defines it."""
    seen = (report.status or {}).get("observedGeneration")
    if report.state != APPLIED or (isinstance(seen, int) and seen < report.generation):
        return 0
    if report.step is None and report.observed != generation:
        return 0
    return report.step


def _pods(strategy: Strategy, assignment: Assignment, report: Report, replicas: int | None) -> Pods:
    status = report.status or {}
    mid_update = _reason(report) not in ("", DONE) or status.get("currentRevision") != status.get("updateRevision")
    if replicas is None and mid_update and (decided := assignment.scaled or assignment.initial):
        replicas = decided  # during an update, the number of Pods differs from the autoscaler's decision
    return strategy.pods(report.status, replicas)


def _reason(report: Report) -> str:
    conditions = (report.status or {}).get("conditions") or ()
    return next(
        (condition.get("reason") or "" for condition in conditions if condition.get("type") == "Progressing"), ""
    )
