"""Compares one object in the store with its copies in the held members, and computes the template to adopt. Pure."""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from cluster.api.resources import Resource
from cluster.machinery.objects import Key, Object
from federation.api.refs import Ref
from federation.controllers.assignments import ClusterAssignment, tombstones_of
from federation.controllers.member_sync.copies import copy_of
from federation.controllers.member_sync.rendering import render_for_member
from federation.migration.recovery import shares
from federation.migration.recovery.content import applied_of, changes, comparable, differs, merged
from federation.placement.kind_rules import NO_PATHS, KindPaths, Path
from federation.placement.members import Member
from federation.placement.policies import (
    OverridePolicy,
    PropagationPolicy,
    overrides_for,
    policy_for,
)
from federation.placement.record import assignment_of
from federation.placement.workloads import JOB, group_kind

CHANGED, UNKNOWN, MISSING, UNPLACED = "Changed", "OnlyInMember", "OnlyInStore", "NotPlacedThere"
MAX_FIELDS, MAX_VALUE = 4, 60


@dataclass(frozen=True, slots=True)
class Difference:
    cluster: str
    ref: Ref
    state: str
    details: str = ""
    """For a changed object: `path: value in the store -> value in the member`. Never the data of a Secret."""


@dataclass(frozen=True, slots=True)
class Surroundings:
    """What rendering needs in addition to the object."""

    held: Mapping[str, Member]
    """The members whose copies were read."""
    policies: Sequence[PropagationPolicy] = ()
    overrides: Sequence[OverridePolicy] = ()


@dataclass
class Comparison:
    """One object. It has a template, a copy, or both."""

    ref: Ref
    resource: Resource
    surroundings: Surroundings
    template: Object | None = None
    placement: Object | None = None
    paths: KindPaths = NO_PATHS
    copies: dict[str, Object] = field(default_factory=dict)

    @cached_property
    def recorded(self) -> dict[str, Object]:
        """The entries that the store's Placement has for this template."""
        spec = self.placement["spec"] if self.placement is not None and self.template is not None else {}
        return {entry["name"]: entry for entry in spec.get("clusters") or ()}

    @cached_property
    def running(self) -> dict[str, Object]:
        """The entries that describe what runs. The store is trusted for the members that were not read."""
        entries = {name: recorded for name, recorded in self.recorded.items() if name not in self.surroundings.held}
        for name, live in self.copies.items():
            entry = shares.entry_of(name, self._applied[name], live, self.paths, summed=self._is_summed)
            known = self.recorded.get(name)
            is_same = known is not None and shares.counts_of(known) == shares.counts_of(entry)
            is_same = is_same and (known or {}).get("ordinalStart", 0) == entry.get("ordinalStart", 0)
            entries[name] = known if known is not None and is_same else entry
        return entries

    @cached_property
    def _applied(self) -> dict[str, Object]:
        return {name: applied_of(live) for name, live in self.copies.items()}

    @cached_property
    def _is_summed(self) -> bool:
        any_form = self.template or next(iter(self._applied.values()))
        incumbent = self.placement["spec"].get("policy") or "" if self.placement is not None else ""
        return shares.is_summed(any_form, self.paths, policy_for(any_form, self.surroundings.policies, incumbent))

    def _ignored(self, cluster: str) -> list[Path]:
        """Return the paths at which a copy may differ from the template, because they hold the member's share."""
        applied = self._applied[cluster]
        paths = list(shares.budget_paths(applied)) if len(self.running) > 1 else []
        if self._is_summed or "initialReplicas" in self.running[cluster]:
            paths += [*shares.counted_paths(applied, self.paths).values(), shares.ORDINALS]
        return paths

    def _pair(self, template: Object, cluster: str) -> tuple[Object, Object]:
        """Return what the template would put into the member, and what the member has."""
        entry = self.running[cluster]
        if not self._is_summed and "replicas" in entry:  # a duplicated workload has the template's count
            entry = {"name": cluster, "replicas": shares.count_of(template, self.paths)}
        part = ClusterAssignment(
            Key("", ""), template["metadata"].get("uid"), None, assignment_of(entry), paths=self.paths
        )
        member, overrides = self.surroundings.held[cluster], overrides_for(template, self.surroundings.overrides)
        rendered = render_for_member(template, part, member, overrides)
        live = comparable(self._applied[cluster], self._ignored(cluster))
        if rendered is None or rendered.fault:
            return live, live  # nothing would be written
        return comparable(rendered.obj, self._ignored(cluster)), live

    # Differences.

    def is_being_deleted(self) -> bool:
        """Return whether a user deleted the template before the backup, and only the members have yet to follow."""
        placement = self.placement
        return (
            self.template is None
            and placement is not None
            and all(
                copy_of(live).template_uid in {tombstone.uid for tombstone in tombstones_of(placement, name)}
                for name, live in self.copies.items()
            )
        )

    def differences(self) -> Iterator[Difference]:
        for name in sorted(self.surroundings.held):
            if name not in self.copies:
                if name in self.recorded:
                    yield Difference(name, self.ref, MISSING, "deleted there" if self._was_applied(name) else "new")
            elif self.template is None:
                yield Difference(name, self.ref, UNKNOWN)
            else:
                details = self._describe(self.template, name)
                if name not in self.recorded:
                    yield Difference(name, self.ref, UNPLACED, details)
                elif details:
                    yield Difference(name, self.ref, CHANGED, details)

    def _was_applied(self, cluster: str) -> bool:
        entries = ((self.placement or {}).get("status") or {}).get("clusters") or ()
        return any(entry["name"] == cluster and entry.get("hash") for entry in entries)

    def _describe(self, template: Object, cluster: str) -> str:
        stored, running = (shares.counts_of(entries.get(cluster) or {}) for entries in (self.recorded, self.running))
        differences = [*(changes(stored, running) if self._is_summed else ()), *changes(*self._pair(template, cluster))]
        is_secret = (self.ref.group, self.ref.kind) == ("", "Secret")
        lines = [path if is_secret else f"{path}: {_shown(old)} -> {_shown(new)}" for path, old, new in differences]
        return "; ".join(lines[:MAX_FIELDS]) + ("; …" if len(lines) > MAX_FIELDS else "")

    # Adoption.

    def was_deleted(self) -> bool:
        """Return whether the object was in its members when the store was saved, and is now in none."""
        return bool(self.recorded) and not self.running and any(map(self._was_applied, self.recorded))

    def adopted(self, prefer: Collection[str] = ()) -> Object | None:
        """
        Return a template that reproduces all copies. If they contradict each other, the first cluster in `prefer` that
        has a copy decides. Return None if there is no such cluster.
        """
        candidates = {name: self._template_from(name) for name in sorted(self.copies)}
        fitting = (
            candidate
            for candidate in candidates.values()
            if not any(differs(*self._pair(candidate, at)) for at in self.copies)
        )
        chosen = next(fitting, None) or next((candidates[name] for name in prefer if name in candidates), None)
        if chosen is None or not self._is_summed:
            return chosen
        if self.template is not None and (self.running == self.recorded or group_kind(chosen) == JOB):
            return chosen  # the shares of a Job do not add up once a part has finished
        return shares.with_totals(chosen, self.paths, self.running.values())

    def _template_from(self, cluster: str) -> Object:
        if self.template is not None:
            result: Object = merged(self.template, *self._pair(self.template, cluster))
            return result
        template = comparable(self._applied[cluster])
        if "initialReplicas" in self.running[cluster]:
            counts = [{"replicas": entry.get("initialReplicas") or 0} for entry in self.running.values()]
            return shares.with_totals(template, self.paths, counts)
        return template


def _shown(value: Any) -> str:
    text = "none" if value is None else value if isinstance(value, str) else json.dumps(value)
    return text if len(text) <= MAX_VALUE else f"{text[: MAX_VALUE - 1]}…"
