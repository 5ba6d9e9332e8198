"""What the placement controller asks about the objects of an application with data."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import msgspec

from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Key, Object
from cluster.machinery.timestamps import format_micro_time
from federation.api.records.placed_data import PlacedData, placed_data
from federation.api.records.state import DataState, Following
from federation.applications.decisions.planning import next_following, schedule_plan, with_awaited_claims
from federation.applications.decisions.stopping import stopped_clusters
from federation.applications.fencing.caches import schedule_ref
from federation.applications.state.data import ApplicationData, has_pods, with_created_only
from federation.caches.effective_policy import rebalance_request
from federation.placement.plans import Plan
from federation.placement.standby_objects import can_follow_data
from federation.placement.template_info import TemplateInfo
from federation.placement.volumes.patterns import may_have_data


def _schedule_key(info: TemplateInfo) -> Key:
    return Key(info.ref.namespace, info.policy.failover.backup_schedule)


def is_data_schedule(info: TemplateInfo) -> bool:
    """Return whether the object is the BackupSchedule that its policy names for failover."""
    return info.ref.kind == SCHEDULES.kind and info.ref == schedule_ref(_schedule_key(info))


@dataclass(frozen=True, slots=True)
class DataPlacing:
    data: ApplicationData

    def following(self, info: TemplateInfo) -> Following | str | None:
        """Return where the object's data is, the reason why it must wait, or None if it follows no data."""
        before = info.before
        if self.data.policies.confined(info.ref, info.template, info.policy, before) is not None:
            return None
        if not info.policy.failover.backup_schedule:
            placed, key = before and before.data, Key(info.ref.namespace, info.ref.name)
            if placed and placed.cluster in self.data.fleet.members and self.data.deleted_claims(key):
                # Otherwise every member would get the schedule, and back up its own empty namespace.
                return Following(key.name, placed.origin, placed.cluster)
            # Removing the policy must not send the application back to older data.
            if before is None or before.follows is None or before.follows.cluster not in self.data.fleet.members:
                return None
            is_released = rebalance_request(info.template) not in ("", before.rebalanced)
            is_deletion_kept = self.data.deleted_claims(Key(info.ref.namespace, before.follows.schedule))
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
            before = with_created_only(before, info.reports)
        state, is_replicated = self.data.state_of(schedule), info.policy.failover.replicates(info.template)
        follows = info.policy.fault or next_following(
            info.template, before, schedule.name, state, is_replicated=is_replicated
        )
        if isinstance(follows, str) or not (awaited := self.data.awaited_claims(schedule, follows.cluster)):
            return follows
        return with_awaited_claims(follows, info.template, awaited)

    def must_not_start(self, info: TemplateInfo) -> bool:
        """Return whether a waiting object was assigned before its policy existed, and has not been created yet."""
        before = info.before
        if before is None or before.follows is not None or not before.clusters or not may_have_data(info.template):
            return False
        return not with_created_only(before, info.reports).clusters

    def stopped_clusters(self, info: TemplateInfo, assigned: Sequence[str]) -> tuple[str, ...]:
        """Return the assigned clusters in which a user or an operation has stopped the workload."""
        follows_data = info.policy.failover.backup_schedule and has_pods(info.template)
        data = self.data.state_of(_schedule_key(info)) if follows_data else None
        operations = self.data.operations.in_namespace(info.ref.namespace)
        return stopped_clusters(info.ref, info.template, assigned, operations, data)

    async def learn_of_protection(self, template: Object) -> None:
        """Before the first plan of an object with data, find a ProtectedApplication that was applied with it."""
        if may_have_data(template):
            await self.data.applications.catch_up_with(template)

    def awaits_policy(self, info: TemplateInfo) -> bool:
        """
        Return whether a new object waits for the policy that a ProtectedApplication is about to give its namespace.

        `kubectl apply` creates both within moments. Without the policy, a database would start in every member.
        """
        namespace, data = info.ref.namespace, self.data
        if info.before is not None or not data.applications.awaits_first_spec(namespace):
            return False
        is_protected = data.index.get(f"{namespace}/{namespace}") or any(
            key.namespace == namespace for key in data.schedules()
        )
        return not is_protected

    def awaits_first_decision(self, info: TemplateInfo) -> bool:
        """Return whether the schedule's Placement must stay as it is, because its state is about to begin with it."""
        key = Key(info.ref.namespace, info.ref.name)
        return bool(self.data.application_of(key)) and not self.data.is_adopted(key)

    def plan_schedule(self, info: TemplateInfo) -> tuple[Plan, PlacedData | None, DataState]:
        """Return the schedule's plan, what its members need to know, and the state that both are made from."""
        key, assigned = Key(info.ref.namespace, info.ref.name), info.before.clusters if info.before is not None else ()
        placed = info.before.data if info.before is not None else None
        self.data.replan(key)  # whatever has led to this plan may also concern the application
        if placed is None or (part := self.data.applications.part(key, placed)) is None:
            begun = None if info.policy.fault else PlacedData(since=format_micro_time(self.data.now()))
            return Plan(assigned, fault=info.policy.fault), placed or begun, DataState()
        placed, situation = placed_data(part.state, part.since, part.home), self.data.situation(key)
        if info.policy.fault:
            return Plan(assigned, fault=info.policy.fault), placed, part.state
        reasons = (
            {**situation.passed_over, **dict.fromkeys(situation.candidates, "it is a standby")} if situation else {}
        )
        result = schedule_plan(part.state, assigned, reasons)
        staying = tuple(
            assignment for assignment in result.assignments if assignment.cluster not in self.data.fleet.leaving
        )
        return replace(result, assignments=staying), placed, part.state
