"""Finds the state of each BackupSchedule and the application that it belongs to, and reports what has to be decided."""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import msgspec

from cluster.data.applications.inventory import InventoryReader
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Key, Object, key_of
from federation.api.records.application import StoredPart, first_state
from federation.api.records.placed_data import placed_data
from federation.api.records.state import DataState
from federation.api.refs import Ref, ref_of, ref_of_template
from federation.applications.decisions.groups import linked
from federation.applications.decisions.situation import Checks, Situation
from federation.applications.fencing.caches import schedule_ref
from federation.applications.state.queue import DecisionQueue
from federation.applications.state.store import ApplicationStore
from federation.caches.effective_policy import EffectivePolicies
from federation.caches.operation_index import OperationIndex
from federation.caches.placement_store import PlacementStore
from federation.caches.templates import Change, Templates
from federation.placement.policies import DEFAULT_POLICY, Failover, PropagationPolicy
from federation.placement.record import Record


class Gathered(NamedTuple):
    situation: Situation
    basis: object
    """The versions of the schedule, its Placement and the members."""
    time: float


def _followed(state: DataState) -> object:
    """Return what the Placements of the application's objects depend on."""
    replicas = [replica.cluster for replica in state.replicas if replica.is_running]
    position = state.cluster, state.origin, state.stopped, state.message, state.unmerged, state.deleted
    return position, state.stale_claims, state.backup and state.backup.claims, replicas


def _without_copy(state: DataState) -> DataState:
    """Leave out what each copy to the warm standby changes. No situation and no further decision depends on it."""
    return msgspec.structs.replace(state, standby=None, places=(), points=(), measurements=None)


def planned_from(placement: Object | None) -> object:
    """Identify what a plan reads. That excludes `observedGeneration`, which changes after each write of the spec."""
    if placement is None:
        return None
    versions = [placement["metadata"].get(name) for name in ("uid", "generation", "annotations")]
    return versions, placement["spec"], (placement.get("status") or {}).get("clusters")


def _former_peers(old: StoredPart | None, new: StoredPart | None) -> set[Key]:
    before, after = (each.state.group.others if each and each.state.group else {} for each in (old, new))
    return {Key(*other) for other in before.items() - after.items()}


@dataclass(slots=True, kw_only=True)
class ApplicationStates:
    templates: Templates
    store: PlacementStore
    policies: EffectivePolicies
    operations: OperationIndex
    applications: ApplicationStore
    enqueue: Callable[[Ref], None]
    """Queues an object for the placement controller."""
    queue: DecisionQueue = field(default_factory=DecisionQueue)
    started: asyncio.Event = field(default_factory=asyncio.Event)
    _checks: dict[Key, Checks] = field(default_factory=dict)
    """Has an entry for each BackupSchedule whose Placement has `spec.data`."""
    _gathered: dict[Key, Gathered] = field(default_factory=dict)
    _readers: dict[Key, InventoryReader] = field(default_factory=dict)

    async def start(self) -> None:
        """Wait for the caches of operations and states, and begin to report their changes."""
        await self.operations.start(self._operation_changed)
        await self.applications.start(self._states_changed)
        self.store.placements.add_handler(lambda new: self._changed(None, new), self._changed, self._changed)
        self.templates.listen(self._template_changed)
        self.started.set()

    def _operation_changed(self, ref: Ref) -> None:
        if (ref.group, ref.kind) == (SCHEDULES.group, SCHEDULES.kind):
            self.queue.keys.add(Key(ref.namespace, ref.name))
        else:
            self.enqueue(ref)

    def _changed(self, old: Object | None, new: Object | None = None) -> None:
        if (placement := new or old) is None or planned_from(old) == planned_from(new):
            return
        ref = ref_of_template(placement)
        key = Key(ref.namespace, ref.name)
        if follows := placement["spec"].get("follows"):
            self.replan(Key(ref.namespace, follows["schedule"]))
        elif new is not None and "data" in new["spec"]:
            self._checks.setdefault(key, Checks())
            self.replan(key)
        elif old is not None and "data" in old["spec"]:
            self._forget(key)
        elif old is None or new is None or old["spec"] != new["spec"]:  # the object may use an application
            for schedule in [each for each in self._checks if each.namespace == ref.namespace]:
                self.replan(schedule)

    def _forget(self, schedule: Key) -> None:
        """Drop what is known about a BackupSchedule that no policy names any longer."""
        for cache in (self._checks, self._gathered, self._readers):
            cache.pop(schedule, None)
        self.applications.forget(schedule)
        for home in (schedule, *self.applications.homes_of(schedule)):
            for key in (home, *self.applications.parts_in(home)):
                self.queue.keys.add(key)
        self._enqueue_namespace(schedule.namespace)

    def _states_changed(
        self, home: Key, before: Mapping[Key, StoredPart], after: Mapping[Key, StoredPart], is_own: bool
    ) -> None:
        if not is_own:
            self.queue.keys.add(home)
        for key in before.keys() | after.keys():
            old, new = before.get(key), after.get(key)
            if is_own and old and new and _without_copy(old.state) == _without_copy(new.state):
                continue
            self.replan(key)
            for other in (*self.applications.homes_of(key), *_former_peers(old, new)):
                if other != home or not new:
                    self.queue.keys.add(other)
            if not (old and new) or (old.since, _followed(old.state)) != (new.since, _followed(new.state)):
                self._enqueue_namespace(key.namespace)
            elif placed_data(old.state, "", home) != placed_data(new.state, "", home):
                self.enqueue(schedule_ref(key))

    def _enqueue_namespace(self, namespace: str) -> None:
        for template in self.templates.list(namespace):
            self.enqueue(ref_of(template))

    def _template_changed(self, ref: Ref, change: Change) -> None:
        """A schedule decides where its Secret goes."""
        if ref.kind == SCHEDULES.kind and change in (Change.CHANGED, Change.DELETED):
            for secret in self.templates.list_kind("", "Secret", ref.namespace):
                self.enqueue(ref_of(secret))

    def application_of(self, schedule: Key) -> list[Key]:
        """Return the BackupSchedules of its application in order, or none unless a policy names it now."""
        if (named := self._group_of(schedule)) is None:
            return []
        return linked(schedule, named, self._part_in) if named else [schedule]

    def _group_of(self, schedule: Key) -> Collection[str] | None:
        template = self.templates.get(schedule_ref(schedule))
        if schedule not in self._checks or template is None or template["metadata"].get("deletionTimestamp"):
            return None
        if (record := self._record(template)) is None or record.data is None:
            return None
        policy = self.policies.of(schedule_ref(schedule), template, record)
        if policy.failover.backup_schedule != schedule.name:
            return None
        return () if policy.fault else policy.failover.group

    def _part_in(self, namespace: str) -> tuple[Key, Collection[str]] | None:
        schedules = self.templates.list_kind(SCHEDULES.group, SCHEDULES.kind, namespace)
        return next(((key, named) for key in sorted(map(key_of, schedules)) if (named := self._group_of(key))), None)

    def home_for(self, schedules: Sequence[Key]) -> Key:
        """Return the key of an application's ProtectedApplication: the one that a user has written, or the first."""

        def rank(key: Key) -> tuple[bool, bool, bool, Key]:
            namespace = self.templates.get(Ref("", "Namespace", "", key.namespace)) or {"metadata": {}}
            is_ending = bool(namespace["metadata"].get("deletionTimestamp"))
            stored = self.applications.get(key) or {}
            return is_ending, not stored.get("spec"), "specError" in (stored.get("status") or {}), key

        return min(schedules, key=rank)

    def stored_part(self, schedule: Key) -> StoredPart:
        """Return the entry of a BackupSchedule whose Placement has `spec.data`, or the one that it begins with."""
        placement, record = self.store.get(ref := schedule_ref(schedule)), self.store.record(ref)
        if placement is None or record is None or record.data is None:
            return StoredPart(schedule, DataState())
        stored = self.applications.part(schedule, record.data)
        return stored or StoredPart(schedule, first_state(placement), record.data.since)

    def counts(self, schedule: Key, part: StoredPart) -> bool:
        """Return whether an entry has the current state of its BackupSchedule."""
        return self.stored_part(schedule) is part

    def is_adopted(self, schedule: Key) -> bool:
        record = self.store.record(schedule_ref(schedule))
        return bool(record and record.data and self.applications.part(schedule, record.data))

    def schedules(self) -> list[Key]:
        return list(self._checks)

    def checks_of(self, schedule: Key) -> Checks:
        return self._checks.get(schedule) or Checks()

    def replan(self, schedule: Key) -> None:
        """Gather the application's situation again, and queue it for its controller."""
        self._gathered.pop(schedule, None)
        if schedule in self._checks:
            self.queue.keys.add(schedule)

    def state_of(self, schedule: Key) -> DataState | None:
        """Return None unless the BackupSchedule exists, a policy names it, and its controller has decided once."""
        if self._record(self.templates.get(schedule_ref(schedule))) is None:
            return None
        return state if (state := self.stored_part(schedule).state).origin else None

    def policy_of(self, schedule: Key) -> PropagationPolicy:
        """Return a schedule's policy, or the default if the schedule has just been deleted."""
        if (template := self.templates.get(schedule_ref(schedule))) is None:
            return DEFAULT_POLICY
        return self.policies.of(schedule_ref(schedule), template, self._record(template))

    def failover_of(self, schedule: Key) -> Failover:
        return self.policy_of(schedule).failover

    def _record(self, template: Object | None) -> Record | None:
        if template is None or (record := self.store.record(ref_of(template))) is None:
            return None
        return record if record.uid == template["metadata"]["uid"] else None
