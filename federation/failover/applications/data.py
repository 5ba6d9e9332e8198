"""Gathers the situation of an application with data from the caches, and replans it when its data moves."""

import asyncio
import datetime as dt
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import msgspec

from cluster.api.resources import Resource
from cluster.backups.errors import BackupError
from cluster.backups.inventory import Inventory, InventoryReader
from cluster.backups.kinds import CLAIMS, SCHEDULES
from cluster.backups.saved_objects import SavedObjects
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.machinery.objects import Key, Object, name_of
from federation.api.refs import Ref, ref_of, ref_of_template
from federation.caches.effective_policy import EffectivePolicies, rebalance_request
from federation.caches.fleet import Fleet
from federation.caches.kind_rule_index import KindRuleIndex
from federation.caches.operation_index import OperationIndex
from federation.caches.placement_store import PlacementStore
from federation.caches.policy_index import PolicyIndex
from federation.caches.templates import Change, Templates
from federation.failover.applications.claim_owners import ownership_of
from federation.failover.applications.unapplied import unapplied_objects
from federation.failover.applications.workload_reports import ReportedWorkload, why_not_fresh
from federation.failover.choice.deletions import keep_deleted_command
from federation.failover.choice.evidence import Evidence
from federation.failover.choice.groups import common_candidates, peer_of, peers_of
from federation.failover.choice.objectives import with_measurements
from federation.failover.choice.planning import (
    candidates_for,
    local_secrets,
    next_following,
    running_clusters,
    schedule_plan,
)
from federation.failover.choice.refusals import refuses
from federation.failover.choice.risks import with_risks
from federation.failover.choice.situation import Checks, Peer, Situation, status_for
from federation.failover.choice.stopping import stopped_clusters
from federation.failover.choice.transitions import next_state
from federation.failover.inventory.expected import essential_objects, essential_pods, uses_application
from federation.failover.inventory.images import images_of
from federation.failover.inventory.patterns import (
    application_claims,
    declared_by,
    is_excluded,
    is_opaque,
    is_service_workload,
    may_have_data,
    owner_of,
    replicated_claims,
    with_standalone_claims,
)
from federation.failover.inventory.source import has_no_claims, is_named
from federation.failover.records.current_copies import current_copies
from federation.failover.records.state import DataState, Following, Group
from federation.membership.cluster_status import credential_problem
from federation.placement.assignments import PENDING
from federation.placement.dependencies import Reference
from federation.placement.kind_rules import KindPaths, read_as
from federation.placement.plans import Plan
from federation.placement.policies import DEFAULT_POLICY, Failover, PropagationPolicy
from federation.placement.record import Record, record_of
from federation.placement.rendering.overrides import override
from federation.placement.reports import NO_REPORT, Report
from federation.placement.standby_objects import can_follow_data
from federation.placement.template_info import TemplateInfo
from federation.placement.workloads import (
    StoppedByRule,
    demand_of,
    is_divided,
    is_finished,
    pod_template,
)

RECHECK_SECONDS = 2.0
"""Seconds between decisions while the cluster with the data is not healthy."""
_REGATHER_SECONDS = 5.0
"""Some facts change only with time, such as whether a cluster counts as lost."""
_FOLLOWED = ("cluster", "origin", "stopped", "message", "unmerged", "deleted", "staleClaims")
"""The fields of the data's state that other objects' Placements depend on, besides its backup and its replicas."""


class _Gathered(NamedTuple):
    situation: Situation
    basis: object
    """The versions of the schedule, its Placement and the members."""
    time: float


def _ref(schedule: Key) -> Ref:
    return Ref(SCHEDULES.group, SCHEDULES.kind, *schedule)


def _schedule_key(info: TemplateInfo) -> Key:
    return Key(info.ref.namespace, info.policy.failover.backup_schedule)


def is_data_schedule(info: TemplateInfo) -> bool:
    """Return whether the object is the BackupSchedule that its policy names for failover."""
    return info.ref.kind == SCHEDULES.kind and info.ref == _ref(_schedule_key(info))


def _followed(data: Object | None) -> object:
    if not data:
        return None
    replicas = [replica["cluster"] for replica in data.get("replicas") or () if replica.get("isRunning")]
    return [data.get(name) for name in _FOLLOWED], (data.get("backup") or {}).get("claims"), replicas


def _planned_from(placement: Object | None) -> object:
    """Identify what a plan reads. That excludes `observedGeneration`, which changes after each write of the spec."""
    if placement is None:
        return None
    versions = [placement["metadata"].get(name) for name in ("uid", "generation", "annotations")]
    return versions, placement["spec"], (placement.get("status") or {}).get("clusters")


def _without_copies(failover: Failover) -> Failover:
    """Return the settings while there is no claim. The standby and the limits of the loss apply to claims."""
    objectives = failover.objectives and replace(failover.objectives, loss_seconds=None)
    return replace(failover, warm_standby=None, max_backup_age_seconds=None, objectives=objectives)


def _with_created_only(record: Record, reports: Mapping[str, Report]) -> Record:
    """Drop the assignments whose object does not exist yet, for example because nothing is written to its member."""

    def is_created(report: Report) -> bool:
        return report.state not in ("", PENDING) or report.generation > 0 or report.status is not None

    created = tuple(
        assignment for assignment in record.clusters if is_created(reports.get(assignment.cluster, NO_REPORT))
    )
    return msgspec.structs.replace(record, clusters=created)


@dataclass(slots=True, kw_only=True)
class ApplicationData:
    templates: Templates
    store: PlacementStore
    fleet: Fleet
    clusters: Informer
    index: PolicyIndex
    policies: EffectivePolicies
    rules: KindRuleIndex
    operations: OperationIndex
    now: Callable[[], dt.datetime]
    enqueue: Callable[[Ref], None]
    evidence: Callable[[Key], Evidence] = lambda _: Evidence()
    deleted_claims: Callable[[Key], Mapping[str, Sequence[str]]] = lambda _: {}
    """By origin. It is empty unless a deletion in the application can be undone."""
    deleted_generation: Callable[[Key], int] = lambda _: 0
    spawned_at_deletion: Callable[[Key], tuple[str, ...]] = lambda _: ()
    started: asyncio.Event = field(default_factory=asyncio.Event)
    _checks: dict[Key, Checks] = field(default_factory=dict)
    """Has an entry for each BackupSchedule whose Placement has `spec.data`."""
    _gathered: dict[Key, _Gathered] = field(default_factory=dict)
    _readers: dict[Key, InventoryReader] = field(default_factory=dict)

    def start(self) -> None:
        self.store.placements.add_handler(lambda new: self._changed(None, new), self._changed, self._changed)
        self.templates.listen(self._template_changed)
        self.started.set()

    def _changed(self, old: Object | None, new: Object | None = None) -> None:
        before, after = (placement["spec"].get("data") if placement else None for placement in (old, new))
        if (placement := new or old) is None or _planned_from(old) == _planned_from(new):
            return
        ref = ref_of_template(placement)
        if follows := placement["spec"].get("follows"):
            self.replan(Key(ref.namespace, follows["schedule"]))
        elif before or after:
            if after:
                self._checks.setdefault(Key(ref.namespace, ref.name), Checks())
            else:
                self._checks.pop(Key(ref.namespace, ref.name), None)
                self._gathered.pop(Key(ref.namespace, ref.name), None)
                self._readers.pop(Key(ref.namespace, ref.name), None)
            self.enqueue(ref)
            if "group" in {*(before or ()), *(after or ())}:
                self._replan_group(Key(ref.namespace, ref.name), before, after)
            for template in self.templates.list(ref.namespace) if _followed(before) != _followed(after) else ():
                self.enqueue(ref_of(template))
        elif old is None or new is None or old["spec"] != new["spec"]:  # the object may use an application
            for schedule in [key for key in self._checks if key.namespace == ref.namespace]:
                self.replan(schedule)

    def _replan_group(self, key: Key, *versions: Object | None) -> None:
        """Replan the other parts if what they read from this one has changed."""
        peers = [peer_of(key, msgspec.convert(data, DataState) if data else None) for data in versions]
        if peers[0] != peers[1]:
            namespaces = {name for peer in peers if peer for name in (*peer.group.namespaces, *peer.group.others)}
            for other in [other for other in self._checks if other.namespace in namespaces and other != key]:
                self.replan(other)

    def _part_in(self, namespace: str) -> Peer | None:
        keys = sorted(key for key in self._checks if key.namespace == namespace)
        return next(filter(None, (peer_of(key, self.state_of(key)) for key in keys)), None)

    def _template_changed(self, ref: Ref, change: Change) -> None:
        """A schedule decides where its Secret goes."""
        if ref.kind == SCHEDULES.kind and change in (Change.CHANGED, Change.DELETED):
            for secret in self.templates.list_kind("", "Secret", ref.namespace):
                self.enqueue(ref_of(secret))

    # What the operations on data use.

    def schedules(self) -> list[Key]:
        return list(self._checks)

    def checks_of(self, schedule: Key) -> Checks:
        return self._checks.get(schedule) or Checks()

    def replan(self, schedule: Key) -> None:
        """Gather the application's situation again, and queue its BackupSchedule for the placement controller."""
        self._gathered.pop(schedule, None)
        if schedule in self._checks:
            self.enqueue(_ref(schedule))

    def state_of(self, schedule: Key) -> DataState | None:
        record = self._record(self.templates.get(_ref(schedule)))
        return record.data if record else None

    def failover_of(self, schedule: Key) -> Failover:
        """Return the settings of a schedule's policy, or the defaults if the schedule has just been deleted."""
        if (template := self.templates.get(_ref(schedule))) is None:
            return DEFAULT_POLICY.failover
        return self.policies.of(_ref(schedule), template, self._record(template)).failover

    def nodes_in(self, cluster: str) -> int:
        return int(self._status(cluster).get("nodes", {}).get("total") or 0)

    def claims_in(self, namespace: str) -> set[str]:
        """Return the patterns of the claims of all applications in the namespace."""
        states = (self.state_of(key) for key in self._checks if key.namespace == namespace)
        return {pattern for state in states if state for pattern in state.claims}

    def situation(self, schedule: Key) -> Situation | None:
        """Jobs and operations ask several times a second, so the facts of the last plan are used until one changes."""
        if (template := self.templates.get(ref := _ref(schedule))) is None:
            return None
        last = self._gathered.get(schedule)
        if last is None or last.basis != self._basis(template) or monotonic() > last.time + _REGATHER_SECONDS:
            if (record := self._record(template)) is None or record.data is None:
                return None
            return self._situation(template, self.policies.of(ref, template, record), record.data)[0]
        return replace(
            last.situation,
            now=self.now(),
            operations=self.operations.on(ref),
            checks=self.checks_of(schedule),
            evidence=self.evidence(schedule),
        )

    def _basis(self, schedule: Object) -> object:
        return schedule["metadata"], _planned_from(self.store.get(ref_of(schedule))), list(self.fleet.members.values())

    def rendered(self, schedule: Key, cluster: str) -> Object:
        """Return a schedule with the overrides that a member would have with the data. Raises BackupError."""
        if (template := self.templates.get(_ref(schedule))) is None:
            raise BackupError(f"BackupSchedule {schedule} was deleted")
        return self._overridden(template, cluster)

    def _overridden(self, template: Object, cluster: str) -> Object:
        result = override(template, self.fleet.members[cluster], self.index.overrides_for(template), cluster)
        return template if result.fault else result.obj

    async def inventory(self, schedule: Key, member: ApiClient, state: DataState, situation: Situation) -> Inventory:
        """Read the application in the cluster with its data. Raises ApiError."""
        reader = self._readers.setdefault(schedule, InventoryReader(schedule.namespace))
        taken = self.claims_in(schedule.namespace).difference(state.claims)
        return await reader.read(
            member,
            situation.declared.owners,
            lambda claim: is_named(claim, state, situation.schedule, taken),
            silent=situation.silence(state).dead,
        )

    def essential_pods(self, schedule: Key, cluster: str) -> list[Object]:
        """Return the Pods without which the application would not run in a member, with that member's overrides."""
        pods = [pod for workload in self._built_in(schedule, cluster) for pod in essential_pods(workload)]
        return [*pods, *self.checks_of(schedule).needs.pods]

    def pod_specs(self, schedule: Key, cluster: str) -> list[Object]:
        """Return the spec of each built-in workload's Pods in a member."""
        return [pod["spec"] for workload in self._built_in(schedule, cluster) if (pod := pod_template(workload))]

    def unfederated_objects(self, schedule: Key, cluster: str) -> list[Reference]:
        """Return what the Pods need in a member, and get neither from the federation nor from a backup."""
        saved = SavedObjects.of(self.rendered(schedule, cluster)["spec"])
        needed = {entry for workload in self._built_in(schedule, cluster) for entry in essential_objects(workload)}
        return sorted(
            entry
            for entry in needed
            if not saved.names(entry.kind, entry.name) and self.templates.get(Ref("", *entry[1:])) is None
        )

    def _built_in(self, schedule: Key, cluster: str) -> list[Object]:
        return [
            self._overridden(template, cluster) for template in self._followers(schedule) if not is_opaque(template)
        ]

    def stoppable(self, schedule: Key) -> list[tuple[Resource, str, KindPaths]]:
        refs = (ref_of(template) for template in self._followers(schedule) if _has_pods(template))
        resources = ((ref, self.templates.resource_of(ref)) for ref in refs)
        return [(kind, ref.name, self.rules.of(ref.group, ref.kind).paths) for ref, kind in resources if kind]

    def why_not_reported_stopped(self, schedule: Key, cluster: str) -> str:
        for template in filter(_has_pods, self._followers(schedule)):
            if (stored := self.store.get(ref_of(template))) is None or cluster not in record_of(stored).holders():
                continue
            report = self.store.reports(stored).get(cluster, NO_REPORT)
            has_pods = any(
                (report.status or {}).get(count) for count in ("replicas", "active", "currentNumberScheduled")
            )
            if has_pods or cluster not in record_of(stored).stopped_in:
                return f"{template['kind']} {name_of(template)} has not stopped"
        return ""

    # Planning.

    def following(self, info: TemplateInfo) -> Following | str | None:
        """Return where the object's data is, the reason why it must wait, or None if it follows no data."""
        before = info.before
        if self.policies.confined(info.ref, info.template, info.policy, before) is not None:
            return None
        if not info.policy.failover.backup_schedule:
            # Removing the policy must not send the application back to older data.
            if before is None or before.follows is None or before.follows.cluster not in self.fleet.members:
                return None
            is_released = rebalance_request(info.template) not in ("", before.rebalanced)
            is_deletion_kept = self.deleted_claims(Key(info.ref.namespace, before.follows.schedule))
            # An orphaned replica would keep its claims in use after the policy has been restored.
            replicas = before.follows.replicas if is_deletion_kept else None
            return (
                msgspec.structs.replace(before.follows, claims=(), replicas=replicas, stale_claims=())
                if (before.follows.has_moved or is_deletion_kept) and not is_released
                else None
            )
        if not can_follow_data(info.template):
            return None
        schedule = _schedule_key(info)
        if before is not None and before.follows is None:
            before = _with_created_only(before, info.reports)
        state, is_replicated = self.state_of(schedule), info.policy.failover.replicates(info.template)
        return info.policy.fault or next_following(
            info.template, before, schedule.name, state, is_replicated=is_replicated
        )

    def must_not_start(self, info: TemplateInfo) -> bool:
        """Return whether a waiting object was assigned before its policy existed, and has not been created yet."""
        before = info.before
        if before is None or before.follows is not None or not before.clusters or not may_have_data(info.template):
            return False
        return not _with_created_only(before, info.reports).clusters

    def stopped_clusters(self, info: TemplateInfo, assigned: Sequence[str]) -> tuple[str, ...]:
        """Return the assigned clusters in which a user or an operation has stopped the workload."""
        follows_data = info.policy.failover.backup_schedule and _has_pods(info.template)
        data = self.state_of(_schedule_key(info)) if follows_data else None
        operations = self.operations.in_namespace(info.ref.namespace)
        return stopped_clusters(info.ref, info.template, assigned, operations, data)

    def plan_schedule(self, info: TemplateInfo) -> tuple[Plan, DataState | None, float | None]:
        """Return the schedule's plan, the state of its data, and the seconds until a recheck."""
        before, assigned_before = (info.before.data, info.before.clusters) if info.before is not None else (None, ())
        if info.policy.fault:
            return Plan(assigned_before, fault=info.policy.fault), before, None
        situation, reasons = self._situation(info.template, info.policy, before)
        state = next_state(before, situation)
        if before is not None and state.origin != before.origin:
            situation = replace(situation, status={})
        state = with_measurements(before, with_risks(state, situation), situation)
        result = schedule_plan(state, assigned_before, reasons | dict.fromkeys(situation.candidates, "it is a standby"))
        staying = tuple(assignment for assignment in result.assignments if assignment.cluster not in self.fleet.leaving)
        follows_reports = state.replicas or state.stale_claims or (state.measurements and state.measurements.down_since)
        is_settled = state.cluster in situation.healthy and not (follows_reports or state.dead_nodes or state.outage)
        return replace(result, assignments=staying), state, None if is_settled else RECHECK_SECONDS

    def _situation(
        self, schedule: Object, policy: PropagationPolicy, state: DataState | None
    ) -> tuple[Situation, dict[str, str]]:
        ref, members, state = ref_of(schedule), list(self.fleet.members.values()), state or DataState()
        key = Key(ref.namespace, ref.name)
        followers, stored = list(self._followers(key)), self.store.get(ref)
        demands = [demand_of(template) for template in followers if is_divided(template)]
        candidates, reasons = candidates_for(str(ref), members, policy, demands)
        candidates.sort(key=lambda name: refuses(self.checks_of(key), name))
        with_data = [template for template in followers if may_have_data(template)]
        records = list(map(self._record, with_data))
        excluded = [
            name_of(claim) for claim in self.templates.list_kind("", CLAIMS.kind, ref.namespace) if is_excluded(claim)
        ]
        reports = self.store.reports(stored) if stored is not None else {}
        status = reports.get(state.cluster, NO_REPORT).status or {}
        federated = {name_of(secret) for secret in self.templates.list_kind("", "Secret", ref.namespace)}
        healthy = {member.name for member in members if member.ready and member.capacity.nodes != 0}
        replication = policy.failover.replication
        replicated = [template for template in followers if policy.failover.replicates(template)]
        lagging = {
            replica.cluster: why_not_fresh(
                self._reported(replicated), replica.cluster, replication.fresh, state.cluster
            )
            if replica.cluster in healthy
            else "the cluster is not ready"
            for replica in state.replicas
            if replication and replica.is_running
        }
        with_nodes = {member.name: self._status(member.name).get("nodes", {}).get("ready") or 0 for member in members}
        serving = list(filter(is_service_workload, followers))
        claims = application_claims(followers, schedule, excluded, (*state.found_claims, *state.spawned_claims))
        declared = replace(
            declared_by(followers, excluded, state.unused_claims),
            is_whole_namespace=any(each.is_any_kind and not (each.name or each.labels) for each in policy.selectors),
        )
        scheduled = state.claim_nodes.keys() & (schedule["spec"].get("claims") or ())
        failover = (
            _without_copies(policy.failover) if (is_claimless := has_no_claims(state, claims)) else policy.failover
        )
        group, peers = None, peers_of(key, named, self._part_in) if (named := policy.failover.group) else []
        if named:
            group = Group(named, {peer.key.namespace: peer.key.name for peer in peers}, tuple(candidates))
            reasons |= dict.fromkeys(candidates, "another namespace of the group cannot use it")
            candidates = common_candidates(key, state.cluster, candidates, peers)
        source = self.clusters.get(Key("", state.cluster)) if state.cluster in self.fleet.members else None
        situation = Situation(
            key=key,
            now=self.now(),
            schedule=schedule,
            candidates=candidates,
            selected=[member.name for member in members if any(group.matches(member) for group in policy.affinities)],
            preferred={member.name for member in members if policy.affinities[0].matches(member)},
            non_members={entry.cluster for entry in state.unmerged} - self.fleet.members.keys(),
            reachable={member.name for member in members if member.reachable},
            healthy=healthy,
            members=self.fleet.members.keys(),
            with_nodes={name for name, ready in with_nodes.items() if ready},
            growing={member.name for member in members if (member.capacity.nodes or 0) > with_nodes[member.name]},
            silent={member.name for member in members if not member.reachable or member.capacity.nodes == 0},
            lost=self._lost(policy, state),
            suspended={member.name for member in members if member.suspends_failover},
            is_isolated=self.fleet.isolated(),
            last_contact=self._last_contact(state.cluster),
            login_problem=credential_problem(source) if source else None,
            repository=self._overridden(schedule, state.cluster)["spec"]["repository"]["url"] if source else "",
            with_claims=self._clusters_with(filter(_has_pods, with_data)) or self._clusters_with(with_data),
            with_workloads={
                name
                for record in records
                if record
                for name in (*record.holders(), *(gone.cluster for gone in record.tombstones))
            },
            claims=claims,
            has_no_claims=is_claimless,
            group=group,
            peers=peers,
            declared=with_standalone_claims(declared, scheduled, state.spawned_claims),
            workloads=[
                reported.readiness(template, state.cluster)
                for template, reported in zip(serving, self._reported(serving), strict=True)
            ],
            unapplied=unapplied_objects(self.templates, self.store, key, self.fleet.members.get(state.cluster)),
            strays=self._strays(key.namespace, followers, claims, state.cluster),
            images={str(owner_of(each)): images for each in serving if (images := images_of(each))},
            local_secrets=local_secrets((each for each in followers if not is_finished(each)), schedule, federated),
            status=status_for(state, status),
            reports={name: report.restore for name, report in reports.items() if report.restore is not None},
            messages={name: report.message for name, report in reports.items()},
            max_age_seconds=failover.max_backup_age_seconds,
            has_fencing=policy.failover.lease is not None,
            toleration_seconds=policy.failover.toleration_seconds,
            current_copies=current_copies(source),
            warm_standby=failover.warm_standby,
            replicated=replicated_claims(replicated, schedule, excluded, state.found_claims) if replication else None,
            lagging=lagging,
            objectives=failover.objectives,
            deleted_claims=self.deleted_claims(key).get(state.origin, ()),
            deleted_generation=self.deleted_generation(key),
            spawned_at_deletion=self.spawned_at_deletion(key),
            ownership=ownership_of(
                self.templates, self.store, key.namespace, followers, state, self.checks_of(key).source
            ),
            keep_deleted_command=keep_deleted_command(policy),
            operations=self.operations.on(ref),
            ended=self.operations.ended_on(ref),
            checks=self.checks_of(key),
            evidence=self.evidence(key),
        )
        if key in self._checks:
            self._gathered[key] = _Gathered(situation, self._basis(schedule), monotonic())
        return situation, reasons

    def _reported(self, templates: Iterable[Object]) -> Iterator[ReportedWorkload]:
        for template in templates:
            if (ref := ref_of(template)).kind != CLAIMS.kind:
                reports = self.store.reports(stored) if (stored := self.store.get(ref)) is not None else {}
                yield ReportedWorkload(ref, self._record(template), reports, self.rules.of(ref.group, ref.kind))

    def _strays(
        self, namespace: str, followers: Sequence[Object], claims: Collection[str], cluster: str
    ) -> dict[str, list[str]]:
        """Return the other clusters of each workload that uses the application, and follows no data."""

        def config_map(name: str) -> Object | None:
            return self.templates.get(Ref("", "ConfigMap", namespace, name))

        strays, selected = {}, set(map(ref_of, followers))
        for template in filter(_has_pods, self.templates.list(namespace)):
            if (record := self._record(template)) is None or record.follows is not None or is_finished(template):
                continue
            if not cluster or ref_of(template) in selected:  # the application is new, and is still being placed
                continue
            services = self.templates.list_kind("", "Service", namespace)
            others = sorted(
                assignment.cluster
                for assignment in record.clusters
                if assignment.cluster != cluster and assignment.running != 0
            )
            if others and uses_application(template, followers, services, claims, config_map):
                strays[str(owner_of(template))] = others
        return strays

    def _clusters_with(self, templates: Iterable[Object]) -> set[str]:
        clusters = set[str]()
        for template in templates:
            if (record := self._record(template)) and (stored := self.store.get(ref_of(template))):
                clusters |= running_clusters(_with_created_only(record, self.store.reports(stored)))
        return clusters

    def _status(self, cluster: str) -> Object:
        return (self.clusters.get(Key("", cluster)) or {}).get("status") or {}

    def _last_contact(self, cluster: str) -> str:
        status = self._status(cluster)
        ready: Object = next((entry for entry in status.get("conditions") or () if entry["type"] == "Ready"), {})
        return "" if ready.get("status") == "True" else str(ready.get("lastTransitionTime") or "")

    def _lost(self, policy: PropagationPolicy, state: DataState) -> set[str]:
        """A taint is no reason for a restore, because that loses the writes since the last backup."""
        if (member := self.fleet.members.get(state.cluster)) is None or member.suspends_failover:
            return set() if member else {state.cluster} - {""}
        unreachable, _ = self.fleet.lost(replace(policy, tolerations=()), [member.name])
        without_nodes, _ = self.fleet.idle([member.name], policy.failover.toleration_seconds)
        return {*unreachable, *without_nodes}

    def _followers(self, schedule: Key) -> Iterator[Object]:
        """Yield the application's objects that may have Pods or claims."""
        for template in self.templates.list(schedule.namespace):
            ref = ref_of(template)
            read = read_as(template, self.rules.of(ref.group, ref.kind))
            if _has_pods(read) or is_opaque(read) or ref.kind == CLAIMS.kind:
                policy = self.policies.of(ref, template, self._record(template))
                if policy.failover.backup_schedule == schedule.name:
                    yield read

    def _record(self, template: Object | None) -> Record | None:
        if template is None or (record := self.store.record(ref_of(template))) is None:
            return None
        return record if record.uid == template["metadata"]["uid"] else None


def _has_pods(template: Object) -> bool:
    return is_divided(template) or isinstance(template, StoppedByRule) or pod_template(template) is not None
