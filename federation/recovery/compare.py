"""Pairs one object in the store with its copies in the held members, and finds the shares that they run. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

import orjson

from cluster.api.resources import Resource
from cluster.machinery.objects import Key, Object
from federation.api.refs import Ref
from federation.controllers.member_sync.rendering import render_for_member
from federation.member_copies.copies import copy_of
from federation.placement.assignments import ClusterAssignment
from federation.placement.kind_rules import NO_PATHS, KindPaths, Path
from federation.placement.members import Member
from federation.placement.policies import (
    OverridePolicy,
    PropagationPolicy,
    overrides_for,
    policy_for,
)
from federation.placement.record import IN_USE, assignment_of, record_of
from federation.placement.rollout.release import NO_RELEASE, Release
from federation.placement.rollout.revisions import SNAPSHOT_KINDS, content_of, snapshot_name
from federation.placement.rollout.state import Rollout, Version
from federation.recovery import limits, originals, shares
from federation.recovery.content import applied_of, comparable, differs, failover_paths, is_failover_schedule
from federation.recovery.originals import Original


@dataclass(frozen=True, slots=True)
class Surroundings:
    """What rendering needs in addition to the object."""

    held: Mapping[str, Member]
    """The members whose copies were read."""
    policies: Sequence[PropagationPolicy] = ()
    overrides: Sequence[OverridePolicy] = ()
    snapshots: Mapping[Ref, Object] = field(default_factory=dict)
    """The stored revisions of ConfigMaps and Secrets."""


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
    def rollout(self) -> Rollout | None:
        """The rollout that the store's Placement has for this template."""
        if not self.recorded or self.placement is None or "rollout" not in self.placement["spec"]:
            return None
        return record_of(self.placement).rollout

    @cached_property
    def policy(self) -> PropagationPolicy:
        incumbent = self.placement["spec"].get("policy") or "" if self.placement is not None else ""
        return policy_for(self._any_form, self.surroundings.policies, incumbent)

    # Shares.

    @cached_property
    def running(self) -> dict[str, Object]:
        """The entries that describe what runs. The store is trusted for the members that were not read."""
        return {name: entry for name, entry in self.entries.items() if name not in self.evicting}

    @cached_property
    def parts(self) -> list[Object]:
        """
        The running entries whose counts add up to the template's.

        Each copy of a workload that follows data is the whole workload. After a failover that the store has forgotten,
        the old site has one too.
        """
        entries = list(self.running.values())
        if not self.follows_data or not entries:
            return entries
        running = [entry for entry in entries if entry.get("replicas") != 0]
        return [max(running or entries, key=lambda entry: (entry["name"] in self.copies, entry.get("replicas", 0)))]

    @property
    def follows_data(self) -> bool:
        return bool(self.policy.failover.backup_schedule)

    @cached_property
    def evicting(self) -> list[str]:
        """The members whose copies wait for their replacements, as in the store. Their replicas count only once."""
        spec = self.placement["spec"] if self.placement is not None and self.recorded else {}
        names = [entry["name"] for entry in spec.get("evicting") or () if entry["name"] in self.copies]
        return (
            names if {name: entry for name, entry in self.entries.items() if name not in names} == self.recorded else []
        )

    @cached_property
    def entries(self) -> dict[str, Object]:
        entries = {name: recorded for name, recorded in self.recorded.items() if name not in self.surroundings.held}
        for name, entry in self.counted[0].items():
            known = self.recorded.get(name)
            is_same = known is not None and shares.counts_of(known) == shares.counts_of(entry)
            is_same = is_same and (known or {}).get("ordinalStart", 0) == entry.get("ordinalStart", 0)
            entries[name] = known if known is not None and (is_same or self._is_held_back(name, entry)) else entry
        return entries

    @cached_property
    def counted(self) -> tuple[dict[str, Object], set[str]]:
        """The copies' entries without overrides, and the names of the counts that had to be estimated."""
        entries = {
            name: shares.entry_of(name, self.applied[name], live, self.paths, summed=self.is_summed)
            for name, live in self.copies.items()
        }
        counted = shares.counted_paths(self._any_form, self.paths) if self.is_summed else {}
        hidden = {name: [key for key, path in counted.items() if self.originals[name].hides(path)] for name in entries}
        return shares.with_estimated_counts(entries, self.recorded, hidden)

    def _is_held_back(self, cluster: str, entry: Object) -> bool:
        """Return whether the stored rollout gives the member these replicas instead of its share."""
        stored = self.rollout.of(cluster) if self.rollout is not None else None
        return stored is not None and orjson.loads(stored.settings or "{}").get("replicas", -1) == entry.get("replicas")

    @cached_property
    def applied(self) -> dict[str, Object]:
        return {name: applied_of(live) for name, live in self.copies.items()}

    @cached_property
    def originals(self) -> dict[str, Original]:
        return {name: self.without_overrides(comparable(applied), name) for name, applied in self.applied.items()}

    def without_overrides(self, copy: Object, cluster: str) -> Original:
        overrides = overrides_for(self._any_form, self.surroundings.overrides)
        return originals.original_of(copy, self.surroundings.held[cluster], overrides)

    @cached_property
    def _any_form(self) -> Object:
        return self.template or next(iter(self.applied.values()))

    @cached_property
    def is_summed(self) -> bool:
        copies = [copy for name, copy in self.applied.items() if not self.originals[name].hides(shares.ORDINALS)]
        is_divided = shares.has_divided_ordinals(copies, self.recorded.values())
        return shares.is_summed(self._any_form, self.paths, self.policy) if is_divided is None else is_divided

    def _ignored(self, cluster: str) -> list[Path]:
        """Return the paths at which a copy may differ from the template, such as those of the member's share."""
        applied = self.applied[cluster]
        if is_failover_schedule(applied):
            return failover_paths(applied, self.placement)
        paths = list(limits.limit_paths(applied)) if len(self.entries) > 1 else []
        if self.is_summed or "initialReplicas" in self.entries[cluster]:
            paths += [*shares.counted_paths(applied, self.paths).values(), shares.ORDINALS]
        return paths

    # Revisions.

    def rendered(self, template: Object, cluster: str, release: Release = NO_RELEASE) -> Object | None:
        """Return what the template would put into the member, or None if nothing would be written."""
        entry = self.entries[cluster]
        if not self.is_summed and "replicas" in entry:  # a duplicated workload has the template's count
            entry = {"name": cluster, "replicas": shares.count_of(template, self.paths)}
        uid = template["metadata"].get("uid")
        part = ClusterAssignment(Key("", ""), uid, None, assignment_of(entry), paths=self.paths, release=release)
        member, overrides = self.surroundings.held[cluster], overrides_for(template, self.surroundings.overrides)
        rendered = render_for_member(template, part, member, overrides, self._snapshot)
        return None if rendered is None or rendered.fault else rendered.obj

    def pair(self, template: Object, cluster: str, release: Release = NO_RELEASE) -> tuple[Object, Object]:
        """Return what the template would put into the member, and what the member has."""
        rendered, ignored = self.rendered(template, cluster, release), self._ignored(cluster)
        live = comparable(self.applied[cluster], ignored)
        return live if rendered is None else comparable(rendered, ignored), live

    def explained_pair(self, template: Object, cluster: str) -> tuple[Object, Object]:
        """Like `pair`, but at the member's own revision if the stored rollout leads to this template."""
        if cluster not in self.releases or self._content_differs(template, self.template or {}):
            return self.pair(template, cluster)
        return self.pair(template, cluster, self.releases[cluster])

    def _content_differs(self, first: Object, second: Object) -> bool:
        return differs(content_of(first, self.paths), content_of(second, self.paths))

    def _snapshot(self, name: str) -> Object | None:
        return self.surroundings.snapshots.get(self.ref._replace(name=name))

    @cached_property
    def stored_contents(self) -> dict[str, Object]:
        """The content of each revision in the stored rollout."""
        texts = self.rollout.contents if self.rollout is not None else {}
        if self.ref[:2] not in SNAPSHOT_KINDS:
            return {name: orjson.loads(text) for name, text in texts.items()}
        return {name: content_of(stored) for name in texts if (stored := self._snapshot(snapshot_name(name)))}

    @cached_property
    def releases(self) -> dict[str, Release]:
        """The members that run another version than the template's because the stored rollout says so."""
        template, rollout = self.template, self.rollout
        if template is None or rollout is None:
            return {}
        behind = [name for name in self.copies if self._content_differs(*self.pair(template, name))]
        releases: dict[str, Release] = {}
        for entry in (entry for entry in rollout.clusters if entry.cluster in behind):
            # A member may not have received its turn yet. If none has the template's version, the change was undone.
            versions: list[Version] = [entry.runs, *([entry.good] if len(behind) < len(self.copies) else [])]
            for version in versions:
                if (release := self.release_if_running(entry.cluster, version)) is not None:
                    releases.setdefault(entry.cluster, release)
        return releases

    def release_if_running(self, cluster: str, version: Version) -> Release | None:
        """Return the release of a version in the stored rollout, if that is what the member has."""
        if self.template is None or self.rollout is None or version.revision not in self.stored_contents:
            return None
        content = self.rollout.contents[version.revision]
        release = Release(revision=version.revision, content=content, patch=version.patch, overrides=version.overrides)
        return None if self._content_differs(*self.pair(self.template, cluster, release)) else release

    # Deletions.

    def is_being_deleted(self) -> bool:
        """Return whether a user deleted the template before the backup, and only the members have yet to follow."""
        if self.template is not None or self.placement is None:
            return False
        record = record_of(self.placement)
        deleted = {(tombstone.cluster, tombstone.uid) for tombstone in record.tombstones}
        deleted |= {(copy.cluster, record.uid) for copy in record.evicting if copy.reason == IN_USE}
        return all((name, copy_of(live).template_uid) in deleted for name, live in self.copies.items())

    def was_applied(self, cluster: str) -> bool:
        entries = ((self.placement or {}).get("status") or {}).get("clusters") or ()
        return any(entry["name"] == cluster and entry.get("hash") for entry in entries)

    def was_deleted(self) -> bool:
        """Return whether the object was in its members when the store was saved, and is now in none."""
        return bool(self.recorded) and not self.running and any(map(self.was_applied, self.recorded))
