"""Gathers the situation of an application from the caches."""

import datetime as dt
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

import msgspec

from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.applications.changes.saved_objects import SavedObjects
from cluster.data.applications.inventory import Inventory, InventoryReader
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Key, Object, name_of
from cluster.problems import Problem
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.current_copies import current_copies
from federation.api.records.state import DataState, Group
from federation.api.refs import Ref, ref_of
from federation.applications.decisions.evidence import Evidence
from federation.applications.decisions.findings import ACKNOWLEDGED, Installation, acknowledged_in
from federation.applications.decisions.groups import joined
from federation.applications.decisions.host_names import EXPOSING_KINDS, host_name_warnings
from federation.applications.decisions.planning import candidates_for, local_secrets, running_clusters
from federation.applications.decisions.refusals import refuses
from federation.applications.decisions.situation import Known, Situation, status_for
from federation.applications.fencing.caches import schedule_ref
from federation.applications.inventory.expected import essential_objects, essential_pods, replicas_of, uses_application
from federation.applications.inventory.images import images_of
from federation.applications.inventory.source import has_no_claims, is_named
from federation.applications.state.claim_owners import ownership_of
from federation.applications.state.states import ApplicationStates, Gathered, planned_from
from federation.applications.state.unapplied import unapplied_objects
from federation.applications.state.workload_reports import ReportedWorkload, why_not_fresh
from federation.caches.fleet import Fleet
from federation.caches.kind_rule_index import KindRuleIndex
from federation.caches.policy_index import PolicyIndex
from federation.membership.cluster_status import credential_problem
from federation.membership.versions import upgrade_problem
from federation.placement.assignments import PENDING
from federation.placement.dependencies import Reference
from federation.placement.kind_rules import KindPaths, read_as
from federation.placement.policies import Failover, PropagationPolicy
from federation.placement.record import Record, record_of
from federation.placement.rendering.overrides import override
from federation.placement.reports import NO_REPORT, Report
from federation.placement.volumes.patterns import (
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
from federation.placement.workloads import (
    StoppedByRule,
    demand_of,
    is_divided,
    is_finished,
    pod_template,
)

_REGATHER_SECONDS = 5.0
"""Some facts change only with time, such as whether a cluster counts as lost."""
_ACKNOWLEDGED = Ref("", "ConfigMap", SYSTEM_NAMESPACE, ACKNOWLEDGED)


def with_created_only(record: Record, reports: Mapping[str, Report]) -> Record:
    """Drop the assignments whose object does not exist yet, for example because nothing is written to its member."""

    def is_created(report: Report) -> bool:
        return report.state not in ("", PENDING) or report.generation > 0 or report.status is not None

    created = tuple(
        assignment for assignment in record.clusters if is_created(reports.get(assignment.cluster, NO_REPORT))
    )
    return msgspec.structs.replace(record, clusters=created)


def _without_copies(failover: Failover) -> Failover:
    """Return the settings while there is no claim. The standby and the limits of the loss apply to claims."""
    objectives = failover.objectives and replace(failover.objectives, loss_seconds=None)
    return replace(failover, warm_standby=None, max_backup_age_seconds=None, objectives=objectives)


@dataclass(slots=True, kw_only=True)
class ApplicationData(ApplicationStates):
    fleet: Fleet
    clusters: Informer
    index: PolicyIndex
    rules: KindRuleIndex
    now: Callable[[], dt.datetime]
    installation: Installation = field(default_factory=Installation)
    evidence: Callable[[Key], Evidence] = lambda _: Evidence()
    deleted_claims: Callable[[Key], Mapping[str, Sequence[str]]] = lambda _: {}
    """By origin. It is empty unless a deletion in the application can be undone."""
    awaited_claims: Callable[[Key, str], Collection[str]] = lambda *_: ()
    deleted_generation: Callable[[Key], int] = lambda _: 0
    spawned_at_deletion: Callable[[Key], tuple[str, ...]] = lambda _: ()

    def gather(self, states: Mapping[Key, DataState]) -> Sequence[Known]:
        """Return the situation of each part of one application. The keys must be those of `application_of`."""
        schedules = {key: template for key in states if (template := self.templates.get(schedule_ref(key)))}
        parts = joined(
            [
                Known(states[key], self._situation(each, self.policy_of(key), states[key]))
                for key, each in schedules.items()
            ]
        )
        for (key, template), part in zip(schedules.items(), parts, strict=True):
            self._gathered[key] = Gathered(part.situation, self._basis(template), monotonic())
        return parts

    def nodes_in(self, cluster: str) -> int:
        return int(self._status(cluster).get("nodes", {}).get("total") or 0)

    def pools_in(self, cluster: str) -> list[Object]:
        return list(self._status(cluster).get("nodePools") or ())

    def claims_in(self, namespace: str) -> set[str]:
        """Return the patterns of the claims of all applications in the namespace."""
        states = (self.state_of(key) for key in self._checks if key.namespace == namespace)
        return {pattern for state in states if state for pattern in state.claims}

    def situation(self, schedule: Key) -> Situation | None:
        """Jobs and operations ask several times a second, so the last facts are used until one of them changes."""
        if (template := self.templates.get(ref := schedule_ref(schedule))) is None:
            return None
        last = self._gathered.get(schedule)
        if last is None or last.basis != self._basis(template) or monotonic() > last.time + _REGATHER_SECONDS:
            if self.state_of(schedule) is None:
                return None
            states = {key: self.stored_part(key).state for key in self.application_of(schedule) or [schedule]}
            return next(part.situation for part in self.gather(states) if part.situation.key == schedule)
        return replace(
            last.situation,
            now=self.now(),
            operations=self.operations.on(ref),
            checks=self.checks_of(schedule),
            evidence=self.evidence(schedule),
        )

    def _basis(self, schedule: Object) -> object:
        return schedule["metadata"], planned_from(self.store.get(ref_of(schedule))), list(self.fleet.members.values())

    def rendered(self, schedule: Key, cluster: str) -> Object:
        """Return a schedule with the overrides that a member would have with the data. Raises BackupError."""
        if (template := self.templates.get(schedule_ref(schedule))) is None:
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

    def replicas(self, schedule: Key, cluster: str) -> list[Object]:
        """Return the Pods in a member of each workload that could do with fewer."""
        return [pod for workload in self._built_in(schedule, cluster) for pod in replicas_of(workload)]

    def namespaces_that_left(self, source: str, target: str) -> set[str]:
        """Return the namespaces of the applications whose last operation has brought them from there to `target`."""

        def has_left(key: Key) -> bool:
            ref, state = schedule_ref(key), self.state_of(key)
            if state is None or state.cluster != target or source == target:
                return False
            latest = self.operations.on(ref) or self.operations.ended_on(ref)[-1:]
            return any((each.status.source, each.status.target) == (source, target) for each in latest)

        return {part.namespace for key in filter(has_left, self.schedules()) for part in self.application_of(key)}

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
        refs = (ref_of(template) for template in self._followers(schedule) if has_pods(template))
        resources = ((ref, self.templates.resource_of(ref)) for ref in refs)
        return [(kind, ref.name, self.rules.of(ref.group, ref.kind).paths) for ref, kind in resources if kind]

    def why_not_reported_stopped(self, schedule: Key, cluster: str) -> str:
        for template in filter(has_pods, self._followers(schedule)):
            if (stored := self.store.get(ref_of(template))) is None or cluster not in record_of(stored).holders():
                continue
            report = self.store.reports(stored).get(cluster, NO_REPORT)
            is_running = any(
                (report.status or {}).get(count) for count in ("replicas", "active", "currentNumberScheduled")
            )
            if is_running or cluster not in record_of(stored).stopped_in:
                return f"{template['kind']} {name_of(template)} has not stopped"
        return ""

    def _situation(self, schedule: Object, policy: PropagationPolicy, state: DataState) -> Situation:
        """Return the facts about one namespace, as if it were in no group."""
        ref, members = ref_of(schedule), list(self.fleet.members.values())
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
        source = self.clusters.get(Key("", state.cluster)) if state.cluster in self.fleet.members else None
        return Situation(
            key=key,
            now=self.now(),
            schedule=schedule,
            candidates=candidates,
            passed_over=reasons,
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
            outdated=self._outdated(ref),
            repository=self._overridden(schedule, state.cluster)["spec"]["repository"]["url"] if source else "",
            with_claims=self._clusters_with(filter(has_pods, with_data)) or self._clusters_with(with_data),
            with_workloads={
                name
                for record in records
                if record
                for name in (*record.holders(), *(gone.cluster for gone in record.tombstones))
            },
            claims=claims,
            has_no_claims=is_claimless,
            group=Group(policy.failover.group) if policy.failover.group else None,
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
            operations=self.operations.on(ref),
            ended=self.operations.ended_on(ref),
            installation=self.installation,
            unpublished_hosts=host_name_warnings(self._exposing(key), self.installation.zone),
            acknowledged=acknowledged_in(self.templates.stored(_ACKNOWLEDGED), self.now().date()),
            checks=self.checks_of(key),
            evidence=self.evidence(key),
        )

    def _outdated(self, schedule: Ref) -> dict[str, Problem]:
        """Return the members that are too old. An operation that chose one before the upgrade may finish there."""
        chosen = {operation.status.target for operation in self.operations.on(schedule)}
        clusters = (cluster for cluster in self.clusters.list() if name_of(cluster) not in chosen)
        return {name_of(cluster): problem for cluster in clusters if (problem := upgrade_problem(cluster))}

    def _exposing(self, schedule: Key) -> list[Object]:
        """Return the namespace's objects that can have host names."""
        return [each for kind in EXPOSING_KINDS for each in self.templates.list_kind(*kind, schedule.namespace)]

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
        for template in filter(has_pods, self.templates.list(namespace)):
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
                clusters |= running_clusters(with_created_only(record, self.store.reports(stored)))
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
            if has_pods(read) or is_opaque(read) or ref.kind == CLAIMS.kind:
                policy = self.policies.of(ref, template, self._record(template))
                if policy.failover.backup_schedule == schedule.name:
                    yield read


def has_pods(template: Object) -> bool:
    return is_divided(template) or isinstance(template, StoppedByRule) or pod_template(template) is not None
