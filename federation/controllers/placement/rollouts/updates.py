"""Computes the next state of the rollout of one template's revisions. Pure."""

import datetime as dt
from collections.abc import Mapping, Sequence
from dataclasses import replace

import orjson

from cluster.machinery.objects import Object
from federation.controllers.placement.ordinal_moves import has_ordinal_ranges
from federation.controllers.placement.rollouts.disruption_budgets import is_duplicated
from federation.controllers.placement.rollouts.observation import Observer, first_ordinal
from federation.placement.plans import Assignment
from federation.placement.rollout.budgets import RECREATE, Workload, settings_for, strategy_of, workload_of
from federation.placement.rollout.copies import Copy, pods_of
from federation.placement.rollout.ordinal_order import ordered_ranges
from federation.placement.rollout.progress import APPROVE, PAUSE, RETRY, RolloutInputs, advance
from federation.placement.rollout.revisions import (
    DEPLOYMENT,
    ROLLING_KINDS,
    SNAPSHOT_KINDS,
    content_of,
    digest_of,
    revision_name,
    text_of,
)
from federation.placement.rollout.state import STOPPING, ClusterRollout, Rollout
from federation.placement.workloads import STATEFUL_SET, group_kind, replicas_of

MIN_CONFIGURATION_SOAK = 5
"""Seconds that a stage of a ConfigMap or Secret soaks at least, so that a workload applied with it can catch up."""


class Update:
    """One step of one template's rollout. Build it, adjust `copies` if needed, and call `advanced`."""

    def __init__(self, observer: Observer) -> None:
        self._observer, self._template, record = observer, observer.template, observer.record
        self._kind = group_kind(self._template)
        self._before = observer.info.before
        self._annotations = self._template["metadata"].get("annotations") or {}
        content = content_of(self._template, record.paths)
        target = revision_name(record.uid, content)
        self.old = self._before.rollout if self._before is not None else None
        rollout = self.old or Rollout(stable=target)
        text = "" if self._kind in SNAPSHOT_KINDS else rollout.revisions.get(target) or text_of(content)
        rollout = replace(rollout, target=target, revisions={**rollout.revisions, target: text})
        self._ranges = self._ordinals(rollout)
        assigned = [self._as_ordered(assignment) for assignment in record.clusters]
        entries = self._entries(rollout, assigned)
        self._rollout = replace(rollout, clusters=tuple(entries.values()))
        self.copies = [
            observer.copy(assignment, entries[assignment.cluster], target, content)
            for assignment in assigned
            if assignment.cluster in entries
        ]
        partition = (strategy_of(self._template).get("rollingUpdate") or {}) if self._kind == STATEFUL_SET else {}
        overrides = record.overrides_hash if self._kind in ROLLING_KINDS else ""
        self.own_cause = digest_of(target, overrides, partition.get("partition") or 0, self._annotations.get(RETRY))

    @property
    def holds_ordinals(self) -> bool:
        """Whether a cluster waits to scale until other ordinals are ready or gone."""
        return bool(self._ranges)

    def advanced(self, now: dt.datetime, cause: str, approved_stages: frozenset[str]) -> Rollout:
        paused = self._kind == DEPLOYMENT and bool(self._template["spec"].get("paused"))
        inputs = RolloutInputs(
            now=now,
            workload=self._workload(),
            copies=self.copies,
            cause=cause,
            stages=self._observer.stages,
            paused=paused or self._annotations.get(PAUSE) == "true",
            approval=self._annotations.get(APPROVE) or "",
            approved_stages=approved_stages,
            min_soak_seconds=MIN_CONFIGURATION_SOAK if self._kind in SNAPSHOT_KINDS else 0,
        )
        rollout = advance(self._rollout if self.old else replace(self._rollout, cause=cause), inputs)
        rollout = replace(rollout, inherited=self._inherited())
        copies = {copy.cluster: copy for copy in self.copies}
        entries = tuple(self._with_settings(rollout, entry, copies.get(entry.cluster)) for entry in rollout.clusters)
        used = {rollout.target, rollout.stable, *(v.revision for entry in entries for v in (entry.runs, entry.good))}
        return replace(rollout, clusters=entries, revisions={k: v for k, v in rollout.revisions.items() if k in used})

    def _entries(self, rollout: Rollout, assigned: Sequence[Assignment]) -> dict[str, ClusterRollout]:
        """Return the entries of the clusters with a copy. A new cluster starts at the last good revision."""
        record = self._observer.record
        holders = {assignment.cluster for assignment in record.clusters} | {
            eviction.cluster for eviction in record.evicting
        }
        entries = {kept.cluster: kept for kept in rollout.clusters if kept.cluster in holders}
        recreated = strategy_of(self._template).get("type") == RECREATE if self._kind == DEPLOYMENT else False
        begun = recreated and any(existing.runs.revision == rollout.target for existing in entries.values())
        for added in assigned:
            if added.cluster not in entries:
                good, runs = (
                    self._observer.version(added, name, orjson.loads(rollout.revisions[name] or "{}"))
                    for name in (rollout.stable, rollout.target if begun else rollout.stable)
                )
                if good is not None and runs is not None:
                    entries[added.cluster] = ClusterRollout(added.cluster, runs[0], good[0])
        if self._kind == STATEFUL_SET:  # raising the partition replaces no Pod and so needs no turn
            partition = (strategy_of(self._template).get("rollingUpdate") or {}).get("partition") or 0
            for name, entry in entries.items():
                entries[name] = replace(entry, runs=replace(entry.runs, partition=max(partition, entry.runs.partition)))
        return entries

    def _workload(self) -> Workload:
        record = self._observer.record
        counted = bool(record.clusters) and all(assignment.replicas is not None for assignment in record.clusters)
        if self._kind not in ROLLING_KINDS or not counted or is_duplicated(self._template, record):
            return workload_of(self._template, sum(copy.pods.wanted for copy in self.copies if not copy.lost))
        total = max(replicas_of(self._template), sum(assignment.replicas or 0 for assignment in record.clusters))
        unassigned = max(0, total - sum(self._as_ordered(assignment).running or 0 for assignment in record.clusters))
        return workload_of(self._template, total, divided=True, unassigned=unassigned)

    def _inherited(self) -> int | None:
        """An earlier release gave each cluster the whole partition. Translating it now would restart Pods."""
        generation = self._observer.record.generation
        if self._kind != STATEFUL_SET or self._before is None or not self._before.clusters:
            return None
        inherited = self._before.generation if self.old is None else self.old.inherited
        return generation if inherited == generation else None

    def _with_settings(self, rollout: Rollout, entry: ClusterRollout, copy: Copy | None) -> ClusterRollout:
        if copy is None:  # the copy is being evicted, and nothing is written to it
            return entry if rollout.stage else replace(entry, traffic=None)
        settings: Object = {}
        if self._kind in ROLLING_KINDS and (rollout.inherited is None or entry.grant is not None):
            settings = settings_for(self._template, copy, entry)
        if entry.state == STOPPING:
            settings["replicas"] = 0
        if (held := self._ranges.get(entry.cluster)) is not None:
            settings |= {"replicas": len(held), "ordinals": {"start": held.start} if held.start else None}
        return replace(entry, settings=text_of(settings) if settings else "")

    def _as_ordered(self, assignment: Assignment) -> Assignment:
        held = self._ranges.get(assignment.cluster)
        return assignment if held is None else replace(assignment, replicas=len(held), ordinal_start=held.start)

    def _ordinals(self, rollout: Rollout) -> Mapping[str, range]:
        """Return the ordinals of the clusters that may not scale to their assignment yet."""
        observer, record = self._observer, self._observer.record
        if self._kind != STATEFUL_SET or self._template["spec"].get("podManagementPolicy") == "Parallel":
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
            name: pods_of(self._kind, observer.report(name).status, None)
            for name in assigned
            if observer.members[name].reachable and name not in record.suspended_in
        }
        end = first_ordinal(self._template) + replicas_of(self._template)
        ranges = ordered_ranges(before, assigned, pods, end)
        return {name: ordinals for name, ordinals in ranges.items() if ordinals != assigned[name]}


def _range(start: int | None, count: int | None) -> range:
    return range(start or 0, (start or 0) + (count or 0))
