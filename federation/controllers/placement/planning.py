"""
Computes the next Placement for a template: gathers the planner's inputs, reserves capacity and decides.

Only the placement controller calls this. It supplies the TemplateInfo and writes the result. No I/O.
"""

import datetime as dt
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial

from msgspec import structs

from cluster.data.applications.finished_jobs import is_finished_job
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time
from federation.api.records.state import Following
from federation.api.refs import Ref
from federation.applications.decisions.planning import follower_plan, follower_policy, with_unmerged_tombstones
from federation.applications.state.placing import DataPlacing, is_data_schedule
from federation.caches.effective_policy import EffectivePolicies, leaves_data, rebalance_request
from federation.caches.fleet import LEAVING, Fleet, with_kind
from federation.caches.placement_store import PlacementStore
from federation.caches.policy_index import PolicyIndex
from federation.controllers.placement.colocation import Colocation
from federation.controllers.placement.decide import Decision, TransitionInput, decide, merge_tombstones, old_copies_of
from federation.controllers.placement.dependencies import Dependencies
from federation.controllers.placement.paced_moves import planned_clusters
from federation.controllers.placement.related_objects import DEFINITION, NAMESPACE, RelatedObjects
from federation.controllers.placement.replica_ownership import (
    as_autoscaled,
    autoscaler_decisions,
    with_running_replicas,
)
from federation.controllers.placement.reservations import Reservations
from federation.controllers.placement.roles.finder import RoleFinder
from federation.controllers.placement.roles.secret_users import SecretUsers
from federation.controllers.placement.rollouts.held_dependencies import clusters_that_need, recovered_template
from federation.controllers.placement.unready_pods import UnreadyPods
from federation.controllers.placement.volume_finder import VolumeFinder
from federation.placement import finished_jobs
from federation.placement.dropped_fields import has_dropped_fields, members_dropping_fields
from federation.placement.members import Member
from federation.placement.plan import plan, uses_capacity
from federation.placement.plans import Plan, PlanInput
from federation.placement.record import EVICTED, Record, Tombstone, record_of
from federation.placement.rendering.overrides import change_nodes
from federation.placement.reports import APPLIED, is_complete, reports_of
from federation.placement.roles.role import DEFAULTS_VERSION, NO_ROLE, Role
from federation.placement.secret_uses import SECRET
from federation.placement.template_info import TemplateInfo
from federation.placement.tenancy.allowed_clusters import disallowed, without_disallowed
from federation.placement.v1_preferences import with_annotations
from federation.placement.volumes.homes import DIVIDED_DATA
from federation.placement.volumes.staying import plan_with_volumes
from federation.placement.volumes.usage import CLAIM
from federation.placement.workloads import AUTOSCALER, JOB, group_kind, is_divided, pod_template

NEW_MEMBER_SECONDS, PRUNED_SECONDS = 0.5, 5.0
"""Seconds between checks of whether a new member is Ready, and of whether a deleted dependency is still needed."""
POLICY_SECONDS = 1.0
"""Seconds between checks of whether a ProtectedApplication has given a namespace its policy."""
FIRST_DECISION_SECONDS = 5.0
"""Seconds between checks of whether a BackupSchedule has its first state. Storing that state also enqueues it."""
UNPLACED_RETRY_SECONDS = 60.0
"""Seconds between retries for unplaced replicas, since reserved capacity may have been released."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Planning:
    """Plans objects one at a time, so that concurrent reconciles see each other's decisions."""

    data: DataPlacing
    fleet: Fleet
    index: PolicyIndex
    policies: EffectivePolicies
    related: RelatedObjects
    colocation: Colocation
    roles: RoleFinder
    secrets: SecretUsers
    dependencies: Dependencies
    reservations: Reservations
    unready_pods: UnreadyPods
    volumes: VolumeFinder
    store: PlacementStore
    template: Callable[[Ref], Object | None]
    now: Callable[[], dt.datetime]
    clock: Callable[[], float]

    def waits(self, info: TemplateInfo) -> float | None:
        """Return the seconds to postpone a plan. A new object waits for its role and its members' capacity."""
        if (seconds := self.roles.waits(info)) is not None:
            return seconds
        if self.data.awaits_policy(info):
            return POLICY_SECONDS
        if is_data_schedule(info) and self.data.awaits_first_decision(info):
            return FIRST_DECISION_SECONDS
        if info.before is not None and info.before.clusters:
            return None
        if not is_divided(info.template) and group_kind(info.template) != AUTOSCALER and not is_data_schedule(info):
            return None
        policy = with_annotations(info.policy, info.template)
        if self.fleet.awaits_new_member(policy):
            return NEW_MEMBER_SECONDS
        return self.fleet.seconds_until_capacity_known(policy)

    def decide(self, info: TemplateInfo) -> Decision:
        """Return the next Placement, and the seconds until it may change even without an event."""
        decision = self._decide(info)
        if group_kind(info.template) == CLAIM:
            return replace(decision, record=structs.replace(decision.record, volumes=self.volumes.of_claim(info.ref)))
        self.volumes.decided(info.ref, decision.record)
        return decision

    def _decide(self, info: TemplateInfo) -> Decision:
        if is_data_schedule(info):
            result, data, state = self.data.plan_schedule(info)
            result = without_disallowed(result, info.policy, self.fleet.members)
            decision = self._transition(replace(info, policy=follower_policy(info.policy)), result, None)
            record = self._with_returns(info, structs.replace(decision.record, data=data))
            return replace(decision, record=with_unmerged_tombstones(record, state))
        follows = self.data.following(info)
        if follows is None:
            return self._transition(info, *self._plan(info))
        if isinstance(follows, str):
            is_suspended = info.policy.suspended or self.data.must_not_start(info)
            info = replace(info, policy=replace(info.policy, fault=follows, suspended=is_suspended))
            follows = info.before.follows if info.before is not None else None
        info = replace(info, policy=follower_policy(info.policy))
        decision = self._transition(info, *self._plan(info, follows))
        return replace(
            decision,
            record=self._with_returns(info, structs.replace(decision.record, follows=follows, left_volumes=())),
        )

    def _with_returns(self, info: TemplateInfo, record: Record) -> Record:
        """Delete the copy in a cluster that had the data, left the federation, and has just joined it again."""
        old, new = (
            state.returns if (state := each and (each.data or each.follows)) else () for each in (info.before, record)
        )
        clusters = {token.partition("/")[0] for token in new if token not in old}.difference(record.holders())
        added = [
            Tombstone(name, record.uid, EVICTED, format_time(self.now()))
            for name in sorted(clusters & self.fleet.members.keys())
        ]
        return structs.replace(record, tombstones=merge_tombstones(record.tombstones, added)) if added else record

    def _transition(self, info: TemplateInfo, result: Plan, again: float | None) -> Decision:
        stored = info.stored
        unconfirmed, until = self.fleet.unconfirmed(assignment.cluster for assignment in result.assignments)
        inputs = TransitionInput(
            now=self.now(),
            members=self.fleet.members,
            leaving=self.fleet.leaving,
            isolated=bool(stored and stored.evicting) and self.fleet.isolated(),
            reports=info.reports,
            unconfirmed=unconfirmed,
            unreachable=frozenset(name for name, member in self.fleet.members.items() if not member.reachable),
            disallowed=disallowed(info.policy, self.fleet.members),
            follows=self._clusters_of_dependents(info),
            overrides_hash=self.index.overrides_hash(info.template),
            rebalanced=rebalance_request(info.template),
            rule=info.rule,
            policy_gone=bool(stored and stored.policy and self.index.get(stored.policy) is None),
        )
        policy = info.policy
        if not policy.overwrite and not policy.key and self._strongest_overwrites(info.ref):
            policy = replace(policy, overwrite=True)
        if (wait := result.volumes and result.volumes.wait) and wait.reason == DIVIDED_DATA:
            policy = replace(policy, suspended=True)  # the new template would mount an empty claim
        decision = decide(info.ref, info.template, stored, result, policy, inputs)
        moves = bool(decision.record.evicting) or any(assignment.surge for assignment in decision.record.clusters)
        unplaced_retry = UNPLACED_RETRY_SECONDS if result.unplaced else None
        assigned = [assignment.cluster for assignment in decision.record.clusters]
        stopped = self.data.stopped_clusters(info, assigned)
        record = structs.replace(decision.record, defaults_version=_defaults_version(info), stopped_in=stopped)
        again = _earliest(again, decision.again, until if moves else None, unplaced_retry)
        return replace(decision, record=record, again=again)

    def _plan(self, info: TemplateInfo, follows: Following | None = None) -> tuple[Plan, float | None]:
        ref, template, policy, before = info.ref, info.template, info.policy, info.before
        autoscaled = is_divided(template) and self.related.is_autoscaled(ref)
        if before is not None and before.uid != template["metadata"].get("uid") and group_kind(template) == JOB:
            before = None  # an earlier Job with the same name contributes nothing to this one
        held = planned_clusters(before) if before is not None else ()
        if autoscaled:
            held = as_autoscaled(held, info.reports, self._autoscaler_decisions(ref))
        elif is_divided(template):
            held = with_running_replicas(held, info.reports)
        lost, again = self.fleet.lost(policy, [assignment.cluster for assignment in held])
        running = before.beyond if before is not None else {}
        # A cluster without nodes has a limit of 0 even while evicting. Otherwise replicas would bounce back to it.
        idle, later = self.fleet.idle({assignment.cluster for assignment in held} | running.keys())
        unready, soon = self.unready_pods.evaluate(info)
        together, apart = self.colocation.evaluate(ref, template, policy)
        lacking = self.lacking_objects(info)
        plan_input = PlanInput(
            held=held,
            running=running,
            limits={**self.fleet.limits(ref), **dict.fromkeys(idle, 0)},
            lost=lost,
            unready=unready,
            together=together,
            apart=apart,
            displaced=before.displaced if before is not None else (),
            fresh=_is_fresh(template, before),
            finished=frozenset(name for name, report in info.reports.items() if is_complete(template, report)),
            old_copies=old_copies_of(before, self.fleet.members, info.reports) if before is not None else (),
            autoscaled=autoscaled,
            unable=self._dropping_fields(info) | lacking,
            role=self._role(info),
            nodes_overridden=change_nodes(self.index.overrides_for(template)),
        )
        run_planner = self._plan_finished_job if is_finished_job(template) else self._run_planner
        result = without_disallowed(run_planner(info, plan_input, follows), policy, self.fleet.members)
        self.colocation.decided(ref, frozenset(assignment.cluster for assignment in result.assignments))
        return result, _earliest(again, soon, later, PRUNED_SECONDS if lacking else None)

    def _role(self, info: TemplateInfo) -> Role:
        version = _defaults_version(info)
        if group_kind(info.template) == SECRET:
            return self.secrets.role(info, version)
        return self.roles.of(info) if version else NO_ROLE

    def lacking_objects(self, info: TemplateInfo) -> dict[str, str]:
        """Return the members that cannot get a copy for lack of an object that it needs, each with the reason."""
        return self._lacking_lost_objects(info) | self._lacking_deleted_objects(info)

    def _lacking_deleted_objects(self, info: TemplateInfo) -> dict[str, str]:
        """Return the members where a new copy would start at a revision that needs a deleted object they lack."""
        before, reasons = info.before, dict[str, str]()
        if before is None or before.rollout is None:
            return reasons
        assigned = {assignment.cluster for assignment in before.clusters}
        for needed in sorted(self.dependencies.needed_by(info.ref)):
            stored = self.store.get(needed) if self.template(needed) is None else None
            if stored is not None and (kept := {copy.cluster for copy in record_of(stored).evicting}):
                kept &= {name for name, report in reports_of(stored).items() if report.state == APPLIED}
                why = f"it lacks {needed.kind} {needed.name}, which was deleted although a revision in use needs it"
                affected = clusters_that_need(needed, info.template, before.rollout, self.fleet.members)
                reasons |= dict.fromkeys(affected - kept - assigned, why)
        return reasons

    def _lacking_lost_objects(self, info: TemplateInfo) -> dict[str, str]:
        """Return the members where a new copy would wait at a recovered revision that needs an object that is lost."""
        before = info.before
        if before is None or (recovered := recovered_template(info.template, before)) is None:
            return {}
        old, new = (self.related.needed(info.ref, version, info.policy) for version in (recovered, info.template))
        lost = min((ref for ref in old - new if self.template(ref) is None and not self.store.get(ref)), default=None)
        if lost is None:
            return {}
        why = f"it may lack {lost.kind} {lost.name}, which is not in the federation although a revision in use needs it"
        return dict.fromkeys(self.fleet.members.keys() - set(before.holders()), why)

    def _dropping_fields(self, info: TemplateInfo) -> dict[str, str]:
        """Return the members that cannot run a workload because they do not support some of its fields."""
        stored = self.store.get(info.ref)
        if stored is None or not has_dropped_fields(stored) or pod_template(info.template) is None:
            return {}
        versions = {name: member.version for name, member in self.fleet.members.items()}
        return members_dropping_fields(stored, info.template, self.index.overrides_hash(info.template), versions)

    def _autoscaler_decisions(self, ref: Ref) -> dict[str, int]:
        """Return the latest autoscaler decision for a workload in each cluster that has one."""
        stored = (self.store.get(autoscaler) for autoscaler in self.related.autoscalers_of(ref))
        return {
            name: count
            for placement in stored
            if placement is not None
            for name, count in autoscaler_decisions(reports_of(placement)).items()
        }

    def _plan_finished_job(self, info: TemplateInfo, plan_input: PlanInput, follows: Following | None) -> Plan:
        held = plan_input.held
        if follows is not None and follows.replicas is None and not info.policy.fault:
            return replace(finished_jobs.with_data(info.template, held, follows.cluster), policy=info.policy.key)
        result = self._run_planner(info, replace(plan_input, held=finished_jobs.parts_that_ran(held) or held), follows)
        readers = [
            member.name
            for member in map(self.fleet.members.get, self.roles.readers_of(info.template) if follows is None else ())
            if member and member.phase != LEAVING and any(group.matches(member) for group in info.policy.affinities)
        ]
        return finished_jobs.with_readers(info.template, held, result, readers)

    def _run_planner(self, info: TemplateInfo, plan_input: PlanInput, follows: Following | None) -> Plan:
        """Run the planner on the members' capacity minus existing reservations."""
        members = self._members(info)
        if follows is not None:
            return follower_plan(info.template, members, info.policy, plan_input, follows)
        volumes = self.volumes.of(info)
        run = plan if volumes is None else partial(plan_with_volumes, volumes=volumes)
        if not uses_capacity(info.template, info.policy):
            return run(info.template, members, info.policy, plan_input)
        groups = with_annotations(info.policy, info.template).affinities
        by_name = {member.name: member for member in members}
        selected = [member for member in by_name.values() if any(group.matches(member) for group in groups)]
        by_name |= {member.name: member for member in self.reservations.less(selected, self.clock())}
        result = run(info.template, by_name.values(), info.policy, plan_input)
        self.reservations.reserve(info.ref, plan_input.held, result.assignments, result.demand, plan_input.running)
        return result

    def _members(self, info: TemplateInfo) -> Iterable[Member]:
        """Return the members, treating those about to receive a custom resource's CRD as already serving it."""
        definition = self.related.definition_of(info.ref)
        if definition is None:
            return self.fleet.members.values()
        stored = self.store.get(definition)
        going_to = frozenset(entry["name"] for entry in stored["spec"].get("clusters") or ()) if stored else frozenset()
        return with_kind(self.fleet.members, info.ref, info.template["apiVersion"], going_to)

    def _clusters_of_dependents(self, info: TemplateInfo) -> dict[str, str]:
        """Return the clusters where a dependent needs this object, each with the reason."""
        ref = info.ref
        awaited = self.secrets.awaited_in(ref) if ref[:2] == SECRET and not info.policy.key else ()
        clusters = [
            name
            for name in (*self.dependencies.clusters(ref), *awaited)
            if (member := self.fleet.members.get(name)) is not None and member.phase != LEAVING
        ]
        if not clusters:
            return {}
        return dict.fromkeys(clusters, self.related.why_needed(ref, self.dependencies.dependents(ref)))

    def _strongest_overwrites(self, ref: Ref) -> bool:
        """Return whether a dependency without its own policy inherits Overwrite from its dependents' top policy."""
        if (ref.group, ref.kind) in (NAMESPACE, DEFINITION):
            return False
        dependents = (self.template(dependent) for dependent in self.dependencies.dependents(ref))
        return self.policies.strongest_overwrites(dependent for dependent in dependents if dependent is not None)


def _is_fresh(template: Object, before: Record | None) -> bool:
    """Return whether a rebalance is due. One that ends a wait for data does not separate more Pods from theirs."""
    request = rebalance_request(template)
    if before is None or request in ("", before.rebalanced):
        return False
    return not (leaves_data(request) and before.volumes is not None and before.volumes.wait is not None)


def _defaults_version(info: TemplateInfo) -> int:
    """Return the version of the default rules to place by. An object keeps its version until it is rebalanced."""
    if info.before is None or rebalance_request(info.template) not in ("", info.before.rebalanced):
        return DEFAULTS_VERSION
    return info.before.defaults_version


def _earliest(*waits: float | None) -> float | None:
    """Return the shortest delay, or None if there is none."""
    return min((seconds for seconds in waits if seconds is not None), default=None)
