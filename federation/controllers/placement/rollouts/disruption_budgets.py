"""Gathers the inputs for sharing a PodDisruptionBudget among clusters. No I/O."""

import datetime as dt
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from cluster.client.informer import Informer
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Key, Object
from federation.api.refs import ref_of
from federation.caches.fleet import Fleet
from federation.caches.placement_store import PlacementStore
from federation.caches.templates import Templates
from federation.controllers.placement.rollouts.observation import confirmed_step
from federation.placement.policies import DIVIDED, OverridePolicy
from federation.placement.record import Record, record_of
from federation.placement.rendering.overrides import override
from federation.placement.reports import APPLIED, NO_REPORT
from federation.placement.rollout.disruptions import Guarded, share_budget
from federation.placement.rollout.state import Rollout
from federation.placement.status.conditions import number
from federation.placement.template_info import TemplateInfo
from federation.placement.workloads import DIVIDED_KINDS, pod_template, replicas_of

RECHECK_SECONDS = 10.0
"""Seconds between checks for cordoned nodes and unreachable clusters."""
_KINDS = (*sorted(DIVIDED_KINDS), ("apps", "DaemonSet"))


@dataclass(frozen=True, slots=True)
class DisruptionBudgets:
    templates: Templates
    store: PlacementStore
    fleet: Fleet
    clusters: Informer

    def share(
        self, info: TemplateInfo, record: Record, overrides: Sequence[OverridePolicy], now: dt.datetime
    ) -> tuple[Rollout | None, float | None]:
        """
        Return the clusters' parts of the budget and the seconds until a recheck.

        The budget is not shared if it or its workloads are duplicated, if no federated workload matches, or if an
        override changes it.
        """
        spec = info.template.get("spec") or {}
        limited = spec.get("minAvailable") is not None or spec.get("maxUnavailable") is not None
        if not limited or info.policy.division.mode != DIVIDED or len(record.clusters) < 2:
            return None, None
        workloads = list(self._workloads(info.ref.namespace, spec))
        members = (self.fleet.members[assignment.cluster] for assignment in record.clusters if overrides)
        if not workloads or any(
            override(info.template, member, overrides, record.data_cluster).obj.get("spec") != spec
            for member in members
        ):
            return None, None
        assigned = {
            assignment.cluster for workload in workloads for assignment in workload.clusters if assignment.replicas
        }
        old = info.before.rollout if info.before is not None else None
        entries = {assignment.cluster: assignment for assignment in old.clusters} if old is not None else {}
        guarded = []
        for name in (assignment.cluster for assignment in record.clusters):
            report = info.reports.get(name, NO_REPORT)
            status = report.status if report.uid == record.uid else None
            reachable = self.fleet.members[name].reachable
            lost = not reachable or report.state not in ("", APPLIED)
            # The Pods of a lost cluster count as disrupted until they have been assigned to other clusters.
            expected = number(status, "expectedPods") if reachable or name in assigned else 0
            confirmed = name in entries and confirmed_step(report, record.generation) in (None, entries[name].step)
            healthy = number(status, "currentHealthy")
            guarded.append(Guarded(name, expected, healthy, confirmed, lost, self._has_cordoned_nodes(name)))
        shared, again = share_budget(spec, guarded, entries, now.timestamp())
        return Rollout(clusters=shared), min(again or RECHECK_SECONDS, RECHECK_SECONDS)

    def _workloads(self, namespace: str, spec: Object) -> Iterator[Record]:
        """Yield the Placements of the workloads whose Pods the budget selects, except duplicated ones."""
        if spec.get("selector") is None:
            return
        selector = selector_of(spec["selector"])
        for kind in _KINDS:
            for template in self.templates.list_kind(*kind, namespace):
                labels = ((pod_template(template) or {}).get("metadata") or {}).get("labels")
                stored = self.store.get(ref_of(template)) if selector.matches(labels) else None
                if stored is not None and not is_duplicated(template, record := record_of(stored)):
                    yield record

    def _has_cordoned_nodes(self, name: str) -> bool:
        status = (self.clusters.get(Key("", name)) or {}).get("status") or {}
        return bool(number(status.get("nodes"), "cordoned"))


def is_duplicated(template: Object, record: Record) -> bool:
    """Return whether several clusters each run all replicas of a workload."""
    total = replicas_of(template)
    return (
        bool(total) and len(record.clusters) > 1 and all(assignment.replicas == total for assignment in record.clusters)
    )
