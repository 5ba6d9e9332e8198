"""
Keeps the rollouts of workloads in step with those of the ConfigMaps and Secrets that they use.

In each cluster the configuration is updated first, so that new Pods start with it. Its stage is ready when the
workloads are, and it fails when they fail. No I/O.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from cluster.machinery.objects import Object
from federation.api.refs import Ref
from federation.caches.effective_policy import EffectivePolicies
from federation.caches.placement_store import PlacementStore
from federation.controllers.placement.dependencies import Dependencies
from federation.controllers.placement.rollouts.observation import confirmed_step
from federation.placement.dependencies import dependencies_of
from federation.placement.policies import PropagationPolicy
from federation.placement.record import Record, record_of
from federation.placement.reports import NO_REPORT, Report, is_ready, reports_of
from federation.placement.rollout.copies import Copy
from federation.placement.rollout.inputs import Relations
from federation.placement.rollout.phases import FAILED_PHASES, State
from federation.placement.rollout.revisions import SNAPSHOT_KINDS, content_of, digest_of, revision_name
from federation.placement.rollout.state import Rollout

_OUTDATED_STATES = (State.WAITING, State.DRAINING, State.REVERTING)


@dataclass(frozen=True, slots=True)
class Related:
    """Another object that has a rollout."""

    ref: Ref
    template: Object
    record: Record
    rollout: Rollout
    reports: dict[str, Report]

    @property
    def title(self) -> str:
        return f"{self.ref.kind} {self.ref.name}"


@dataclass(frozen=True, slots=True)
class Configuration:
    store: PlacementStore
    dependencies: Dependencies
    policies: EffectivePolicies
    template: Callable[[Ref], Object | None]

    def used_by(self, template: Object) -> list[Related]:
        """Return the staged ConfigMaps and Secrets that a workload uses."""
        return list(self._related(_configuration_of(template)))

    def users_of(self, ref: Ref) -> list[Related]:
        """Return the workloads that use a ConfigMap or Secret."""
        return list(self._related(sorted(self.dependencies.dependents(ref))))

    def staging_policy(self, ref: Ref) -> PropagationPolicy | None:
        """Return the policy of the first workload with stages that uses a ConfigMap or Secret."""
        stored = ((dependent, self.store.get(dependent)) for dependent in self.dependencies.dependents(ref))
        staged = sorted(
            placement
            for placement, dependent in stored
            if dependent and (dependent["spec"].get("rollout") or {}).get("stages")
        )
        policies = (self.policies.of(user.ref, user.template, user.record) for user in self._related(staged))
        return next((policy for policy in policies if policy.rollout or policy.fault), None)

    def relations_to_users(self, cause: str, users: Sequence[Related], policy: str, *, restarts: bool) -> Relations:
        """Return what a ConfigMap or Secret takes from the workloads under its `policy` that know of its change."""
        staged = [user for user in users if user.record.policy == policy]
        current = [user.rollout for user in staged if not restarts and self._is_current(user)]
        return Relations(
            cause=cause,
            versions=versions_of(staged),
            approved_stages=frozenset(rollout.stage for rollout in current if _is_approved_and_waiting(rollout)),
            skipped_stages=frozenset(stage for rollout in current for stage in rollout.skipped_stages),
            emptied=frozenset(cluster for user in staged for cluster in user.rollout.emptied),
        )

    def _is_current(self, user: Related) -> bool:
        return user.rollout.cause == cause_of(_own_cause(user), self.used_by(user.template))

    def gated_by_users(self, copy: Copy, users: Sequence[Related], policy: str, *, restarts: bool) -> Copy:
        """
        Return the copy of a ConfigMap or Secret with the state of the workloads that use it in that cluster.

        Only workloads under the same `policy` are waited for, because those of another may have another order.
        """
        for user in users:
            user_assignment = next(
                (assignment for assignment in user.record.clusters if assignment.cluster == copy.cluster), None
            )
            entry = user.rollout.of(copy.cluster)
            if user_assignment is None or entry is None:
                continue
            if not is_ready(user.ref, user_assignment, user.reports.get(copy.cluster, NO_REPORT)):
                copy = replace(copy, healthy=False, problem=f"the Pods of {user.title} are not ready")
            if user.record.policy != policy:
                continue
            if restarts or not self._is_current(user):
                copy = replace(copy, awaits=user.title)  # its rollout has not noticed the change yet
            elif user.rollout.phase in FAILED_PHASES:
                copy = replace(copy, failure=f"the rollout of {user.title} failed")
            elif entry.state != State.UPDATED:
                copy = replace(copy, awaits=user.title)
        return copy

    def _related(self, refs: Sequence[Ref]) -> Iterator[Related]:
        for ref in refs:
            stored, template = self.store.get(ref), self.template(ref)
            if stored is not None and template is not None and "rollout" in stored["spec"]:
                record = record_of(stored)
                if record.rollout is not None and record.rollout.target:
                    yield Related(ref, template, record, record.rollout, reports_of(stored))


def _configuration_of(template: Object) -> list[Ref]:
    """Return the ConfigMaps and Secrets that a template refers to."""
    refs = (Ref("", dependency.kind, dependency.namespace, dependency.name) for dependency in dependencies_of(template))
    return [ref for ref in refs if (ref.group, ref.kind) in SNAPSHOT_KINDS]


def cause_of(own: str, related: Sequence[Related]) -> str:
    """Return a rollout's cause. A change to a related object restarts it, which retries a failure that they shared."""
    return f"{own}.{digest_of([_own_cause(item) for item in related])}" if related else own


def _own_cause(item: Related) -> str:
    return item.rollout.cause.partition(".")[0]


def versions_of(related: Sequence[Related]) -> dict[str, str]:
    return {item.title: _own_cause(item) for item in related}


def staged_with(used: Sequence[Related], policy: PropagationPolicy) -> list[Related]:
    """Return the configuration that a workload waits for. It does not wait for the stages of another workload."""
    if not policy.rollout:
        return []
    return [item for item in used if item.rollout.policy in ("", policy.key, item.record.policy)]


def outdated_clusters(used: Sequence[Related], overrides_hash: Callable[[Object], str]) -> dict[str, str]:
    """Return the clusters that lack the current version of one of these objects, each with the object's title."""
    reasons: dict[str, str] = {}
    for dependency in used:
        revision = revision_name(dependency.template["metadata"]["uid"], content_of(dependency.template))
        failed = ", whose rollout failed," if dependency.rollout.phase in FAILED_PHASES else ""
        is_planned = dependency.record.overrides_hash == overrides_hash(dependency.template)
        for entry in dependency.rollout.clusters:
            step = confirmed_step(dependency.reports.get(entry.cluster, NO_REPORT), None)
            is_released = is_planned and entry.revision == revision and entry.state not in _OUTDATED_STATES
            if not is_released or (entry.state != State.UPDATED and step not in (None, entry.step)):
                reasons.setdefault(entry.cluster, dependency.title + failed)
    return reasons


def _is_approved_and_waiting(rollout: Rollout) -> bool:
    waiting = (entry.stage for entry in rollout.clusters if entry.state == State.WAITING)
    return rollout.approved and rollout.stage in waiting
