"""Reads from the members' reports whether an application's workloads are ready, and its replicas fresh. Pure."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from federation.api.refs import Ref
from federation.controllers.placement.reports import APPLIED, NO_REPORT, Report, is_ready
from federation.placement.kind_rules import KindRule, RuleError, is_fresh
from federation.placement.record import Record


class PlacedWorkload(NamedTuple):
    ref: Ref
    record: Record | None
    reports: Mapping[str, Report]
    rule: KindRule

    def why_not_ready(self, cluster: str, fresh: str = "", primary: str = "") -> str:
        """With the expression `fresh`, that decides instead of the kind's own health."""
        title, report = f"{self.ref.kind} {self.ref.name}", self.reports.get(cluster, NO_REPORT)
        assignment = next(
            (copy for copy in (self.record.clusters if self.record else ()) if copy.cluster == cluster), None
        )
        if assignment is None or report.state != APPLIED:
            return f"{title} is not applied{': ' * bool(report.message)}{report.message}"
        if not fresh:
            return "" if is_ready(self.ref, assignment, report, self.rule) else f"{title} is not ready"
        try:
            holds = is_fresh(
                fresh, self.ref.kind, self.ref.name, report.status, self.reports.get(primary, NO_REPORT).status
            )
        except RuleError as error:
            return f"the rule cannot be evaluated for {title}: {error}"
        return "" if holds else f"the rule is false for {title}"


def why_not_fresh(workloads: Iterable[PlacedWorkload], cluster: str, fresh: str, primary: str) -> str:
    reasons = [workload.why_not_ready(cluster, fresh, primary) for workload in workloads]
    return next(filter(None, reasons), "") if reasons else "failover.data.replication selects no workload"
