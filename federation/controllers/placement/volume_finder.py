"""Finds where the data of a workload's claims is, from its own Placement and from those that share the claims."""

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from cluster.machinery.objects import Object
from federation.api.refs import Ref, ref_of
from federation.applications.state.data import with_created_only
from federation.caches.effective_policy import leaves_data, rebalance_request
from federation.caches.fleet import Fleet
from federation.caches.operation_index import OperationIndex
from federation.caches.placement_store import PlacementStore
from federation.caches.templates import Templates
from federation.controllers.placement.related_objects import RelatedObjects
from federation.placement.record import Record, record_of
from federation.placement.status.conditions import number
from federation.placement.template_info import TemplateInfo
from federation.placement.volumes.homes import Home, Volumes, are_by_ordinal, whole, with_idle_ordinals, within
from federation.placement.volumes.patterns import as_pattern
from federation.placement.volumes.running import running_homes
from federation.placement.volumes.staying import VolumeInput
from federation.placement.volumes.usage import CLAIM, OF_OPERATOR, Usage, usage_of
from federation.placement.volumes.waits import title_of
from federation.placement.workloads import JOB, group_kind


class _Use(NamedTuple):
    """One workload's use of a claim."""

    homes: tuple[Home, ...]
    is_decisive: bool
    """The claim moves with this workload: it is protected, or it is the StatefulSet that has created the claim."""


class VolumeFinder:
    """Decisions count as soon as they are made, so that workloads that are planned concurrently see each other."""

    def __init__(
        self,
        templates: Templates,
        related: RelatedObjects,
        store: PlacementStore,
        fleet: Fleet,
        operations: OperationIndex,
        enqueue: Callable[[Ref], None],
    ) -> None:
        self._templates, self._related, self._store, self._fleet = templates, related, store, fleet
        self._operations, self._enqueue = operations, enqueue
        self._uses: dict[str, dict[Ref, dict[Ref, _Use]]] = {}
        """By namespace: the users of each claim, and the StatefulSet of each pattern such as `data-db-*`."""
        self._decided: dict[Ref, tuple[tuple[str, ...], _Use]] = {}

    def usage(self, ref: Ref) -> Usage:
        template = self._templates.get(ref)
        if template is None:
            return Usage()
        return usage_of(template, ((each.kind, each.name) for each in self._related.references(ref, template)))

    def of(self, info: TemplateInfo) -> VolumeInput | None:
        """Return the planner's input, or None for an object without claims."""
        usage, ref = self.usage(info.ref), info.ref
        if not usage.claims:
            return None
        claims = {name: Ref(*CLAIM, ref.namespace, name) for name in usage.named}
        others = {user: use for claim in claims.values() for user, use in self._users(claim, ref).items()}
        known = self._known(info.before or info.stored, usage, info)
        if decisive := whole(home for use in others.values() if use.is_decisive for home in use.homes):
            known = replace(known, claims=usage.claims, homes=decisive)
        elif not known.homes and (filled := self._filled_ordinals(ref, usage)):
            known = Volumes(usage.claims, filled)
        left = info.before.left_volumes if info.before is not None else ()
        moved_to = self._moved_to(ref)
        return VolumeInput(
            usage=usage,
            known=known,
            shared={name: homes for name, claim in claims.items() if (homes := self._homes(claim, ref))},
            sharers=[title_of(user[:2], user.name) for user in others if user[:2] != JOB],
            older=[Home(each.cluster, "", each.start, each.replicas) for each in left],
            released_to=moved_to or (set(self._fleet.members) if _gives_up_data(info) else None),
            is_moved=bool(moved_to),
        )

    def of_claim(self, claim: Ref) -> Volumes | None:
        """Return what a claim's Placement records, so that a workload that is installed again finds the data."""
        homes = self._homes(claim, None)
        return Volumes(homes=homes) if homes else None

    def homes_of(self, workload: Ref) -> tuple[Home, ...]:
        return self._decided[workload][1].homes if workload in self._decided else ()

    def has_choice(self, info: TemplateInfo) -> bool:
        """Return whether the first plan of a new workload chooses among several clusters for its data."""
        return len(self._fleet.members) > 1 and (new := self.of(info)) is not None and not new.shared

    def is_awaited(self, claim: Ref, workloads: Iterable[Object]) -> bool:
        """Return whether a workload that mounts the claim is about to be placed."""
        unplaced = (ref for ref in map(ref_of, workloads) if self._store.get(ref) is None)
        return any(claim.name in self.usage(ref).named for ref in unplaced)

    def decided(self, ref: Ref, record: Record | None) -> None:
        """Note a workload's next Placement, or its deletion, and enqueue the objects that depend on its data."""
        usage = self.usage(ref) if record is not None else Usage()
        old, new = self._decided.pop(ref, None), None
        if record is not None and usage.claims:
            if record.follows is not None:
                homes = whole([Home(record.follows.cluster)] if record.follows.cluster else [])
            else:
                homes = (record.volumes or Volumes(homes=running_homes(record, self._uids()))).homes
            recorded = usage.claims if record.volumes is None else record.volumes.claims
            claims = tuple(name for name in usage.claims if name in recorded and name != OF_OPERATOR)
            new = self._decided[ref] = claims, _Use(homes, record.follows is not None)
        if old == new:
            return
        for name in {*(old[0] if old else ()), *(new[0] if new else ())}:
            claim = Ref(*CLAIM, ref.namespace, name)
            users = self._others(claim, ref)
            for mounted in self._ordinal_claims(ref.namespace, [name]) if name.endswith("*") else (claim,):
                for affected in (mounted, *self._others(mounted, ref)):
                    self._enqueue(affected)
            uses = self._uses.setdefault(ref.namespace, {})
            uses[claim] = users | ({ref: new[1]} if new and name in new[0] else {})
            if not uses[claim]:
                del uses[claim]
            if not uses:
                del self._uses[ref.namespace]
        for autoscaler in self._related.autoscalers_of(ref):
            self._enqueue(autoscaler)

    def _others(self, claim: Ref, user: Ref | None) -> dict[Ref, _Use]:
        return {
            other: use for other, use in self._uses.get(claim.namespace, {}).get(claim, {}).items() if other != user
        }

    def _users(self, claim: Ref, user: Ref | None) -> dict[Ref, _Use]:
        """Return the other workloads that mount the claim, and the StatefulSet whose Pod has it."""
        uses, pattern = self._others(claim, user), as_pattern(claim.name)
        for owner, use in self._others(claim._replace(name=pattern), user).items() if pattern != claim.name else ():
            ordinal = _ordinal(claim)
            homes = within(use.homes, range(ordinal, ordinal + 1)) if are_by_ordinal(use.homes) else use.homes
            uses[owner] = _Use(tuple(homes), is_decisive=True)
        return uses

    def _ordinal_claims(self, namespace: str, patterns: Collection[str]) -> list[Ref]:
        """Return the claims with these patterns that have a template, or that a workload mounts by name."""
        known = {*map(ref_of, self._templates.list_kind(*CLAIM, namespace)), *self._uses.get(namespace, ())}
        return sorted(claim for claim in known if as_pattern(claim.name) in patterns and claim.name not in patterns)

    def _filled_ordinals(self, ref: Ref, usage: Usage) -> tuple[Home, ...]:
        """Return where other workloads have filled the claims of a new StatefulSet, for example from a dump."""
        filled = {
            _ordinal(claim): homes[0]
            for claim in (self._ordinal_claims(ref.namespace, usage.own) if usage.own else ())
            if (homes := self._homes(claim, ref))
        }
        return with_idle_ordinals([home.with_ordinals(range(at, at + 1)) for at, home in filled.items()], ())

    def _homes(self, claim: Ref, user: Ref | None) -> tuple[Home, ...]:
        """A Job stays where it ran, also when the data moves on, so it counts last."""
        uses, stored = self._users(claim, user), self._store.get(claim)
        recorded = record_of(stored).volumes if stored is not None else None
        return (
            whole(home for use in uses.values() if use.is_decisive for home in use.homes)
            or whole(home for other, use in uses.items() if other[:2] != JOB for home in use.homes)
            or (recorded.homes if recorded is not None else ())
            or whole(home for use in uses.values() for home in use.homes)
        )

    def _uids(self) -> Mapping[str, str]:
        return {name: member.uid for name, member in self._fleet.members.items()}

    def _known(self, record: Record | None, usage: Usage, info: TemplateInfo) -> Volumes:
        """Without a record, the data is where the workload runs, unless it has only now got its claims."""
        if record is None or (info.before is None and not (record.volumes and record.volumes.is_retained)):
            return Volumes()
        if record.volumes is not None:
            return record.volumes
        if record.follows is not None and record.follows.cluster:
            return Volumes(usage.claims, (Home(record.follows.cluster),))
        is_changed = record.generation != info.template["metadata"].get("generation")
        if is_changed and not usage.own and group_kind(info.template) != JOB:
            return Volumes()
        if not usage.own and any(copy.replicas for copy in record.evicting):
            # A replacement that is not ready has served no requests.
            serving = {name for name, report in info.reports.items() if number(report.status, "readyReplicas")}
            record = replace(record, clusters=tuple(each for each in record.clusters if each.cluster in serving))
        homes = running_homes(with_created_only(record, info.reports) if record.suspended else record, self._uids())
        return Volumes(usage.claims, homes if usage.own else whole(homes))

    def _moved_to(self, ref: Ref) -> set[str]:
        operations = self._operations.in_namespace(ref.namespace)
        orders = (each for operation in operations for each in operation.status.order.handed_over)
        own = (each for each in orders if (each.group, each.kind, each.name) == (ref.group, ref.kind, ref.name))
        return {name for each in own for name in each.clusters}


def _ordinal(claim: Ref) -> int:
    return int(claim.name.rpartition("-")[2])


def _gives_up_data(info: TemplateInfo) -> bool:
    request = rebalance_request(info.template)
    return info.before is not None and request != info.before.rebalanced and leaves_data(request)
