"""
Detects copies in healthy clusters whose Pods stay unready for longer than the policy tolerates.

The timers are in memory only and restart with the controller.
"""

import datetime as dt
from collections.abc import Callable

from cluster.machinery.objects import Object
from federation.api.refs import Ref, ref_of_template
from federation.caches.fleet import Fleet
from federation.placement.kind_rules import KindRule
from federation.placement.plans import Assignment
from federation.placement.reports import APPLIED, NO_REPORT, Report, is_ready, pods_refused, reports_of
from federation.placement.template_info import TemplateInfo
from federation.placement.workloads import pod_template

EXCLUSION_PERIOD = dt.timedelta(minutes=10)
"""How long a cluster is excluded for a workload that did not become ready there."""


class UnreadyPods:
    def __init__(self, fleet: Fleet, clock: Callable[[], dt.datetime]) -> None:
        self._fleet, self._clock = fleet, clock
        self._since: dict[Ref, dict[str, dt.datetime]] = {}
        """For each object with `unreadySeconds`, when it became unready in each cluster."""
        self._until: dict[Ref, dict[str, dt.datetime]] = {}
        """For each object, the excluded clusters and when their exclusion ends."""

    def depends_on_status(self, placement: Object) -> bool:
        """Return whether member reports can change the object's placement."""
        if ref_of_template(placement) in self._since:
            return True
        return any(pods_refused(report) is not None for report in reports_of(placement).values())

    def forget(self, ref: Ref) -> None:
        self._since.pop(ref, None)
        self._until.pop(ref, None)

    def evaluate(self, info: TemplateInfo) -> tuple[frozenset[str], float | None]:
        """
        Return the clusters to exclude and the seconds until a recheck. Also records limits where Pods are rejected.
        """
        ref, reports = info.ref, info.reports
        held = info.before.clusters if info.before is not None else ()
        stopped = info.before.stopped_in if info.before is not None else ()
        for current in held:
            rejected = pods_refused(reports.get(current.cluster, NO_REPORT))
            if rejected is not None and current.replicas is not None and rejected < current.replicas:
                self._fleet.note_limit(ref, current.cluster, rejected)
        tolerated = info.policy.failover.unready_seconds
        if tolerated is None or pod_template(info.template) is None:
            self.forget(ref)
            return frozenset(), None
        if self._fleet.isolated():
            return frozenset(), None
        now, since = self._clock(), self._since.setdefault(ref, {})
        given_up = self._until.setdefault(ref, {})
        unready_pods = {
            assignment.cluster
            for assignment in held
            if self._is_ready(assignment.cluster)
            and assignment.cluster not in stopped
            and _is_unready(ref, assignment, reports.get(assignment.cluster, NO_REPORT), info.rule)
        }
        for name in [name for name in since if name not in unready_pods]:
            del since[name]
        again = None
        for name in unready_pods:
            left = tolerated - (now - since.setdefault(name, now)).total_seconds()
            if left <= 0:
                given_up[name] = now + EXCLUSION_PERIOD
            else:
                again = left if again is None else min(again, left)
        for name in [name for name, until in given_up.items() if until <= now]:
            del given_up[name]
        return frozenset(given_up), again

    def _is_ready(self, name: str) -> bool:
        member = self._fleet.members.get(name)
        return member is not None and member.ready


def _is_unready(ref: Ref, assignment: Assignment, report: Report, rule: KindRule) -> bool:
    return report.state == APPLIED and not is_ready(ref, assignment, report, rule)
