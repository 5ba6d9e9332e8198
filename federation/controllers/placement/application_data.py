"""Gathers the inputs for failover with data from the caches, and replans an application when its data moves."""

import asyncio
import datetime as dt
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace

from msgspec import structs

from cluster.api.acme.names import is_managed_secret
from cluster.backups.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import Key, Object
from federation.api.refs import Ref, ref_of, ref_of_template
from federation.controllers.kind_rule_index import KindRuleIndex
from federation.controllers.placement.effective_policy import EffectivePolicies, rebalance_request
from federation.controllers.placement.fleet import Fleet
from federation.controllers.placement.operation_index import OperationIndex
from federation.controllers.placement.reports import NO_REPORT
from federation.controllers.placement.store import PlacementStore
from federation.controllers.placement.template_info import TemplateInfo
from federation.controllers.templates import Templates
from federation.placement.data.claims import may_have_data, missing_claims, required_claims
from federation.placement.data.planning import candidates_for, next_following, running_clusters, schedule_plan
from federation.placement.data.requests import DATA_IN, MOVING, RESTORE_IN, annotation
from federation.placement.data.state import DataState, Following
from federation.placement.data.transitions import DataInput, next_state
from federation.placement.kind_rules import read_as
from federation.placement.plans import Plan
from federation.placement.record import MAX_FAULT, MAX_REASON, Record, record_of
from federation.placement.workloads import QUOTA, demand_of, group_kind, is_divided

RECHECK_SECONDS = 2.0
"""Seconds between decisions during a failover."""


def _schedule_ref(info: TemplateInfo) -> Ref:
    return Ref(SCHEDULES.group, SCHEDULES.kind, info.ref.namespace, info.policy.failover.backup_schedule)


def is_data_schedule(info: TemplateInfo) -> bool:
    """Return whether the object is the BackupSchedule that its policy names for failover."""
    return info.ref.kind == SCHEDULES.kind and info.ref == _schedule_ref(info)


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplicationData:
    templates: Templates
    store: PlacementStore
    fleet: Fleet
    policies: EffectivePolicies
    rules: KindRuleIndex
    operations: OperationIndex
    now: Callable[[], dt.datetime]
    started: asyncio.Event = field(default_factory=asyncio.Event)

    def state_of(self, schedule: Key) -> DataState | None:
        record = self._record(self.templates.get(Ref(SCHEDULES.group, SCHEDULES.kind, *schedule)))
        return record.data if record else None

    def start(self, enqueue: Callable[[Ref], None]) -> None:
        self.started.set()

        def changed(old: Object | None, new: Object | None) -> None:
            before, after = (placement["spec"].get("data") if placement else None for placement in (old, new))
            if (placement := new or old) is None or not (before or after):
                return
            schedule = ref_of_template(placement)
            enqueue(schedule)
            for template in self.templates.list(schedule.namespace) if before != after else ():
                enqueue(ref_of(template))

        self.store.placements.add_handler(lambda new: changed(None, new), changed, lambda old: changed(old, None))

    def following(self, info: TemplateInfo) -> Following | str | None:
        """Return where the object's data is, the reason why it must wait, or None if it follows no data."""
        before = info.before
        if not info.policy.failover.backup_schedule:
            # Removing the policy must not send the application back to older data.
            if before is None or before.follows is None or before.follows.cluster not in self.fleet.members:
                return None
            is_released = rebalance_request(info.template) not in ("", before.rebalanced)
            return before.follows if before.follows.has_moved and not is_released else None
        if not info.ref.namespace or group_kind(info.template) == QUOTA or is_managed_secret(info.template):
            return None
        schedule = _schedule_ref(info)
        record = self._record(self.templates.get(schedule))
        return info.policy.fault or next_following(
            info.template, before, schedule.name, record.data if record else None
        )

    def plan_schedule(self, info: TemplateInfo) -> tuple[Plan, DataState | None, float | None]:
        """Return the schedule's plan, the state of its data, and the seconds until a recheck."""
        before, held = (info.before.data, info.before.clusters) if info.before is not None else (None, ())
        if info.policy.fault:
            return Plan(held, fault=info.policy.fault), before, None
        inputs, reasons = self._inputs(info, before)
        state = next_state(before, inputs)
        if not state.message and state.restore is None:
            state = structs.replace(state, message=_weakness(info, state, inputs))
        state = structs.replace(state, message=state.message[:MAX_FAULT])
        result = schedule_plan(state, held, reasons | dict.fromkeys(inputs.candidates, "it is a standby"))
        staying = tuple(copy for copy in result.assignments if copy.cluster not in self.fleet.leaving)
        is_steady = state.cluster in inputs.healthy and state.restore is None
        return replace(result, assignments=staying), state, None if is_steady else RECHECK_SECONDS

    def _inputs(self, info: TemplateInfo, before: DataState | None) -> tuple[DataInput, dict[str, str]]:
        policy, members, workloads = info.policy, list(self.fleet.members.values()), list(self._workloads(info.ref))
        candidates, reasons = candidates_for(str(info.ref), members, policy, list(map(demand_of, workloads)))
        with_data = (self._record(workload) for workload in workloads if may_have_data(workload))
        inputs = DataInput(
            now=self.now(),
            candidates=candidates,
            selected={member.name for member in members if any(group.matches(member) for group in policy.affinities)},
            healthy={member.name for member in members if member.ready and member.capacity.nodes != 0},
            lost=self._lost(info, before) if before is not None else (),
            with_claims=set[str]().union(*map(running_clusters, with_data)),
            required=required_claims(workloads, self.templates.list_kind("", CLAIMS.kind, info.ref.namespace)),
            reports={name: report.restore for name, report in info.reports.items() if report.restore is not None},
            max_age_seconds=policy.failover.max_backup_age_seconds,
            data_in=annotation(info.template, DATA_IN)[:MAX_REASON],
            restore_in=annotation(info.template, RESTORE_IN)[:MAX_REASON],
            moving=annotation(info.template, MOVING)[:MAX_REASON],
            operations=self.operations.on(info.ref),
        )
        return inputs, reasons

    def _lost(self, info: TemplateInfo, state: DataState) -> set[str]:
        """A taint is no reason for a restore, because that loses the writes since the last backup."""
        names, members = {state.cluster, *([state.restore.cluster] if state.restore else [])}, self.fleet.members
        watched = [name for name in names if name in members and not members[name].suspends_failover]
        unreachable, _ = self.fleet.lost(replace(info.policy, tolerations=()), watched)
        without_nodes, _ = self.fleet.idle(watched, info.policy.failover.toleration_seconds)
        return (names - members.keys()) | unreachable | without_nodes

    def _workloads(self, schedule: Ref) -> Iterator[Object]:
        for template in self.templates.list(schedule.namespace):
            ref = ref_of(template)
            workload = read_as(template, self.rules.of(ref.group, ref.kind))
            if is_divided(workload):
                policy = self.policies.of(ref, template, self._record(template))
                if policy.failover.backup_schedule == schedule.name:
                    yield workload

    def _record(self, template: Object | None) -> Record | None:
        if template is None or (stored := self.store.get(ref_of(template))) is None:
            return None
        record = record_of(stored)
        return record if record.uid == template["metadata"]["uid"] else None


def _weakness(info: TemplateInfo, state: DataState, inputs: DataInput) -> str:
    """Return what the operator should know before the cluster with the data is lost, or an empty string."""
    if info.template["spec"]["repository"]["url"].startswith("claim:"):
        return "no other cluster can read a repository in a claim; use S3"
    status = info.reports.get(state.cluster, NO_REPORT).status or {}
    backup = status.get("lastBackup") if status.get("origin") == state.origin else None
    if not backup:
        return f"{state.cluster} has not reported a backup of the current data"
    if missing := missing_claims(inputs.required, backup.get("claims") or ()):
        return f"the last backup lacks these claims: {missing}"
    if state.cluster in inputs.healthy and state.cluster not in inputs.candidates:
        return f"the application stays in {state.cluster} until you move it with `federate migrate move --with-data`"
    return "" if set(inputs.candidates) - {state.cluster} else "no standby is available"
