"""Reads from the members' reports whether an application's workloads are ready, and its replicas fresh. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import replace as replace_fields
from typing import NamedTuple

from msgspec.structs import replace

from cluster.machinery.objects import Object
from federation.api.refs import Ref
from federation.applications.decisions.situation import Readiness
from federation.placement.kind_rules import KindRule, RuleError, is_fresh
from federation.placement.record import Record
from federation.placement.reports import APPLIED, NO_REPORT, Report, is_ready, ready_replicas
from federation.placement.volumes.patterns import claims_of, is_opaque
from federation.placement.workloads import is_divided, replicas_of


class ReportedWorkload(NamedTuple):
    ref: Ref
    record: Record | None
    reports: Mapping[str, Report]
    rule: KindRule

    def readiness(self, template: Object, cluster: str) -> Readiness:
        """A change that is not applied yet leaves the Pods as they are, so only the workload's status counts."""
        report = self.reports.get(cluster, NO_REPORT)
        assigned = (
            assignment for assignment in (self.record.clusters if self.record else ()) if assignment.cluster == cluster
        )
        assignment, status = next(assigned, None), report.status or {}
        wanted = replicas_of(template) if is_divided(template) else 1
        if self.ref.kind == "DaemonSet":
            wanted, ready = _count(status, "desiredNumberScheduled", 1), _count(status, "numberReady")
        elif assignment is None:
            ready = 0
        else:
            if is_divided(template) and assignment.running is not None:
                wanted = assignment.running
            counted = assignment if is_divided(template) else replace(assignment, replicas=1)
            applied = replace_fields(report, state=APPLIED) if report.status is not None else report
            ready = ready_replicas(self.ref, counted, applied, self.rule)
            wanted = min(wanted, 1) if assignment.running is None else wanted  # an autoscaler decides
        return Readiness(
            f"{self.ref.kind} {self.ref.name}",
            wanted,
            ready,
            "" if report.state == APPLIED else report.message,
            has_claims=any(claims_of(template)),
            can_stop=is_divided(template) or self.rule.paths.stop is not None,
            is_custom=is_opaque(template),
            is_reported=assignment is not None and (report.status is not None or bool(report.message)),
        )

    def why_not_ready(self, cluster: str, fresh: str = "", primary: str = "") -> str:
        """With the expression `fresh`, that decides instead of the kind's own health."""
        title, report = f"{self.ref.kind} {self.ref.name}", self.reports.get(cluster, NO_REPORT)
        assignment = next(
            (
                assignment
                for assignment in (self.record.clusters if self.record else ())
                if assignment.cluster == cluster
            ),
            None,
        )
        if assignment is None or report.state != APPLIED:
            return f"{title} is not applied{': ' * bool(report.message)}{report.message}"
        if not fresh:
            return "" if is_ready(self.ref, assignment, report, self.rule) else f"{title} is not ready"
        try:
            is_true = is_fresh(
                fresh, self.ref.kind, self.ref.name, report.status, self.reports.get(primary, NO_REPORT).status
            )
        except RuleError as error:
            return f"the rule cannot be evaluated for {title}: {error}"
        return "" if is_true else f"the rule is false for {title}"


def _count(status: Object, field: str, default: int = 0) -> int:
    return value if isinstance(value := status.get(field), int) else default


def why_not_fresh(workloads: Iterable[ReportedWorkload], cluster: str, fresh: str, primary: str) -> str:
    reasons = [workload.why_not_ready(cluster, fresh, primary) for workload in workloads]
    return next(filter(None, reasons), "") if reasons else "failover.data.replication selects no workload"
