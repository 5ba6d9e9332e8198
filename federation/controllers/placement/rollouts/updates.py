"""Computes the next state of the rollout of one template's revisions. Pure."""

import datetime as dt
from collections.abc import Mapping, Sequence
from dataclasses import replace

import orjson
from msgspec import structs

from cluster.machinery.objects import Object
from federation.controllers.placement.ordinal_moves import has_ordinal_ranges
from federation.controllers.placement.rollouts.disruption_budgets import is_duplicated
from federation.controllers.placement.rollouts.observation import Observer, first_ordinal
from federation.placement.plans import Assignment
from federation.placement.rollout.budgets import Workload
from federation.placement.rollout.copies import Copy
from federation.placement.rollout.inputs import Relations, RolloutInputs
from federation.placement.rollout.ordinal_order import ordered_ranges
from federation.placement.rollout.phases import Phase, State
from federation.placement.rollout.progress import advance
from federation.placement.rollout.requests import requests_of
from federation.placement.rollout.revisions import content_of, digest_of, revision_name, text_of
from federation.placement.rollout.state import ClusterRollout, Rollout, Version
from federation.placement.workloads import replicas_of


class Update:
    """One step of one template's rollout. Build it, adjust `copies` if needed, and call `advanced`."""

    def __init__(self, observer: Observer) -> None:
        self._observer, self._template, record = observer, observer.template, observer.record
        self._strategy, self._before = observer.strategy, observer.info.before
        self._requests = requests_of(self._template)
        content = content_of(self._template, record.paths)
        target = revision_name(record.uid, content)
        self.old = self._before.rollout if self._before is not None else None
        rollout = self.old or Rollout(number=self._requests.approved_number)
        if not rollout.clusters and not rollout.proven and not rollout.stage:  # it is new to all clusters
            rollout = structs.replace(rollout, stable=target)
        text = "" if self._strategy.is_configuration else rollout.contents.get(target) or text_of(content)
        rollout = structs.replace(rollout, target=target).with_contents({**rollout.contents, target: text})
        self._ranges = self._ordinals(rollout)
        assigned = [self._as_ordered(assignment) for assignment in record.clusters]
        entries = self._entries(rollout, assigned)
        self._rollout = structs.replace(rollout, clusters=tuple(entries.values()))
        self.copies = [
            observer.copy(assignment, entries[assignment.cluster], target, content)
            for assignment in assigned
            if assignment.cluster in entries
        ]
        inherited = rollout.inherited_overrides
        self._overrides = "" if record.overrides_hash == inherited else record.overrides_hash or "none"
        self.own_cause = digest_of(target, self._overrides, self._strategy.partition, self._requests.retry)

    @property
    def holds_ordinals(self) -> bool:
        """Whether a cluster waits to scale until other ordinals are ready or gone."""
        return bool(self._ranges)

    def advanced(self, now: dt.datetime, relations: Relations, policy: str, *, policy_lost: bool) -> Rollout:
        """Return the next state. See RolloutInputs for the arguments."""
        observer = self._observer
        rollout = structs.replace(self._rollout, emptied=observer.emptied())
        unused = {copy.cluster: copy.stage.name for copy in self.copies if copy.cluster in relations.emptied}
        inputs = RolloutInputs(
            now=now,
            workload=self._workload(),
            copies=self.copies,
            relations=relations,
            requests=replace(self._requests, paused=self._requests.paused or self._strategy.paused),
            stages=observer.stages,
            policy=policy,
            policy_lost=policy_lost,
            evacuated=observer.evacuated() | unused,
            attempt=digest_of(rollout.target, self._requests.retry),
            release=digest_of(rollout.target, self._overrides),
            min_soak_seconds=self._strategy.min_soak_seconds,
        )
        if inputs.stages and not rollout.proven and rollout.stable != rollout.target:
            rollout = structs.replace(rollout, proven=(digest_of(rollout.stable, self._overrides),))
        rollout = advance(rollout if self.old else structs.replace(rollout, cause=relations.cause), inputs)
        if rollout.inherited != observer.record.generation:
            rollout = structs.replace(rollout, inherited=None)
        copies = {copy.cluster: copy for copy in self.copies}
        entries = tuple(self._with_settings(rollout, entry, copies.get(entry.cluster)) for entry in rollout.clusters)
        used = {rollout.target, rollout.stable, *(v.revision for entry in entries for v in (entry.runs, entry.good))}
        revisions = tuple(revision for revision in rollout.revisions if revision.name in used)
        return structs.replace(rollout, clusters=entries, revisions=revisions)

    def _entries(self, rollout: Rollout, assigned: Sequence[Assignment]) -> dict[str, ClusterRollout]:
        """Return the entries of the clusters with a copy. A new cluster starts at the last good revision."""
        record = self._observer.record
        holders = {assignment.cluster for assignment in record.clusters} | {
            eviction.cluster for eviction in record.evicting
        }
        if self._strategy.recalls_deletions:
            holders |= {name for name in record.holders() if not self._observer.members[name].reachable}
        entries = {kept.cluster: kept for kept in rollout.clusters if kept.cluster in holders}
        begun = self._strategy.recreates and not rollout.stage
        begun = begun and any(existing.revision == rollout.target for existing in entries.values())
        for added in assigned:
            if added.cluster not in entries:
                good = self._last_good(rollout, added)
                runs = self._version(rollout, added, rollout.target) if begun else good
                if good is not None and runs is not None:
                    entries[added.cluster] = ClusterRollout(added.cluster).with_versions(runs=runs, good=good)
            elif not self._strategy.replaces_pods:
                entry = entries[added.cluster]
                runs, good = (self._with_overrides(rollout, added, version) for version in (entry.runs, entry.good))
                entries[added.cluster] = entry.with_versions(runs=runs, good=good)
        for name, entry in entries.items():
            if entry.partition < self._strategy.partition:  # raising it replaces no Pod and so needs no turn
                entries[name] = entry.with_versions(
                    runs=structs.replace(entry.runs, partition=self._strategy.partition)
                )
        return entries

    def _version(self, rollout: Rollout, assignment: Assignment, revision: str) -> Version | None:
        if (content := self._content(rollout, revision)) is None:
            return Version(revision)  # the member waits for the snapshot too
        rendered = self._observer.version(assignment, revision, content)
        return rendered[0] if rendered is not None else None

    def _content(self, rollout: Rollout, revision: str) -> Object | None:
        """Return the content for the overrides to act on, or None if its snapshot is not available."""
        if self._strategy.is_configuration and self._observer.overrides:
            return self._observer.snapshots.get(revision)
        content: Object = orjson.loads(rollout.contents.get(revision) or "{}")
        return content

    def _with_overrides(self, rollout: Rollout, assignment: Assignment, version: Version) -> Version:
        """Record the current overrides in a version that has none yet, as after a recovery."""
        if version.overrides is not None:
            return version
        return self._version(rollout, assignment, version.revision) or version

    def _last_good(self, rollout: Rollout, added: Assignment) -> Version | None:
        """
        Return the version that a new cluster starts at.

        The overrides may have changed since the last complete rollout. It then gets the earlier ones of a cluster that
        is due to get the same as it.
        """
        version = self._version(rollout, added, rollout.stable)
        if version is None and self._version(rollout, added, rollout.target) is not None:
            content = self._content(rollout, rollout.stable) or {}
            rendered = self._observer.with_overrides_that_fit(added, content).version(added, rollout.stable, content)
            return rendered[0] if rendered is not None else None
        if version is None and not self._strategy.replaces_pods:
            return Version(rollout.stable)  # its overrides are recorded once they apply
        peers = (entry for entry in rollout.clusters if entry.cluster in self._observer.members)
        for peer in peers if version is not None and rollout.phase != Phase.COMPLETE else ():
            same = self._version(rollout, structs.replace(added, cluster=peer.cluster), rollout.stable) == version
            if same and peer.good.revision == rollout.stable:
                return structs.replace(peer.good, partition=self._strategy.partition)
        return version

    def _workload(self) -> Workload:
        record = self._observer.record
        counted = bool(record.clusters) and all(assignment.replicas is not None for assignment in record.clusters)
        if not self._strategy.replaces_pods or not counted or is_duplicated(self._template, record):
            return self._strategy.workload(sum(copy.pods.wanted for copy in self.copies if not copy.lost))
        total = max(replicas_of(self._template), sum(assignment.replicas or 0 for assignment in record.clusters))
        unassigned = max(0, total - sum(self._as_ordered(assignment).running or 0 for assignment in record.clusters))
        return self._strategy.workload(total, divided=True, unassigned=unassigned)

    def _with_settings(self, rollout: Rollout, entry: ClusterRollout, copy: Copy | None) -> ClusterRollout:
        if copy is None:  # the copy is being evicted, and nothing is written to it
            return entry if rollout.stage else structs.replace(entry, traffic=None)
        settings: Object = {}
        if rollout.inherited is None or entry.grant is not None:
            settings = self._strategy.settings(copy, entry)
        if entry.state == State.STOPPING:
            settings["replicas"] = 0
        if (held := self._ranges.get(entry.cluster)) is not None:
            settings |= {"replicas": len(held), "ordinals": {"start": held.start} if held.start else None}
        return structs.replace(entry, settings=text_of(settings) if settings else "")

    def _as_ordered(self, assignment: Assignment) -> Assignment:
        held = self._ranges.get(assignment.cluster)
        return assignment if held is None else structs.replace(assignment, replicas=len(held), ordinal_start=held.start)

    def _ordinals(self, rollout: Rollout) -> Mapping[str, range]:
        """Return the ordinals of the clusters that may not scale to their assignment yet."""
        observer, record = self._observer, self._observer.record
        if not self._strategy.scales_in_order:
            return {}
        if not has_ordinal_ranges(record.clusters) or (record.overwrite and self._before is None):
            return {}  # an overwritten copy may have Pods already
        before: dict[str, range] = {}
        if self._before is not None:
            before = {
                eviction.cluster: _range(eviction.ordinal_start, eviction.replicas)
                for eviction in self._before.evicting
            }
            before |= {
                assignment.cluster: _range(assignment.ordinal_start, assignment.replicas)
                for assignment in self._before.clusters
            }
        for entry in rollout.clusters:
            if "replicas" in (settings := orjson.loads(entry.settings or "{}")):
                before[entry.cluster] = _range((settings["ordinals"] or {}).get("start"), settings["replicas"])
        assigned = {
            assignment.cluster: _range(assignment.ordinal_start, assignment.replicas) for assignment in record.clusters
        }
        pods = {
            name: self._strategy.pods(observer.report(name).status, None)
            for name in assigned
            if observer.members[name].reachable and name not in record.suspended_in
        }
        end = first_ordinal(self._template) + replicas_of(self._template)
        ranges = ordered_ranges(before, assigned, pods, end)
        return {name: ordinals for name, ordinals in ranges.items() if ordinals != assigned[name]}


def _range(start: int | None, count: int | None) -> range:
    return range(start or 0, (start or 0) + (count or 0))
