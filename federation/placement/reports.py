"""Interprets the member reports in a Placement's status. Pure."""

import logging
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Object
from cluster.wording import printable
from federation.api.records.reported import restore_report, schedule_status
from federation.api.records.state import RestoreReport
from federation.api.refs import Ref
from federation.placement.kind_rules import NO_RULE, KindRule, RuleError, is_healthy
from federation.placement.plans import Assignment
from federation.placement.status.conditions import conditions_in, is_true
from federation.placement.workloads import JOB, group_kind

log = logging.getLogger(__name__)

APPLIED, GONE = "Applied", "Gone"
_COUNTED = {"Deployment", "ReplicaSet", "StatefulSet", "ReplicationController"}


@dataclass(frozen=True, slots=True)
class Report:
    """The status entry of one cluster."""

    state: str = ""
    uid: str = ""
    """UID of the template. In the Gone state, that of the tombstone."""
    message: str = ""
    status: Object | None = None
    """Status of the copy."""
    observed: int | None = None
    """Generation of the template that the copy was written from."""
    generation: int = 0
    """metadata.generation of the copy."""
    step: int | None = None
    """The step of the rollout that the copy was written from."""
    restore: RestoreReport | None = None


NO_REPORT = Report()


def reports_of(placement: Object) -> dict[str, Report]:
    template = (placement.get("spec") or {}).get("template") or {}
    is_schedule = (template.get("apiVersion"), template.get("kind")) == (SCHEDULES.api_version, SCHEDULES.kind)
    entries = (placement.get("status") or {}).get("clusters") or ()
    return {entry["name"]: _report(entry, is_schedule) for entry in entries}


def _report(entry: Object, is_schedule: bool) -> Report:
    status = entry.get("status")
    restore, fault = restore_report(entry["restore"]) if "restore" in entry else (None, "")
    return Report(
        entry.get("state") or "",
        entry.get("uid") or "",
        fault or printable(entry.get("message") or ""),
        schedule_status(status) if is_schedule and status else status,
        entry.get("observed"),
        entry.get("generation") or 0,
        entry.get("step"),
        restore,
    )


def are_ready(
    ref: Ref, assignments: Iterable[Assignment], reports: Mapping[str, Report], rule: KindRule = NO_RULE
) -> bool:
    """Return whether every cluster reports its assignment as ready. True if there are no assignments."""
    return all(
        is_ready(ref, assignment, reports.get(assignment.cluster, NO_REPORT), rule) for assignment in assignments
    )


def is_ready(ref: Ref, assignment: Assignment, report: Report, rule: KindRule = NO_RULE) -> bool:
    """Return whether a cluster reports its assignment as ready, according to the kind or its KindRule."""
    if report.state != APPLIED:
        return False
    if rule.health:
        try:
            return is_healthy(rule, report.status, assignment.replicas)
        except RuleError as error:
            log.debug("%s in %s: KindRule %s: %s", ref, assignment.cluster, rule.name, error)
            return False  # unknown health counts as not ready
    status = report.status or {}
    if ref.kind in _COUNTED:
        wanted = assignment.replicas
        if wanted is None:
            wanted = max(0 if assignment.scaled == 0 else 1, _number(status, "replicas"), assignment.least or 0)
        return _number(status, "readyReplicas") >= wanted
    if ref.kind == "DaemonSet":
        is_observed = _number(status, "observedGeneration") >= report.generation  # a new one wants no Pods yet
        return is_observed and _number(status, "numberReady") >= _number(status, "desiredNumberScheduled")
    return True


def ready_replicas(ref: Ref, assignment: Assignment, report: Report, rule: KindRule = NO_RULE) -> int:
    """Return the ready replicas in a cluster, capped at its assignment or, if autoscaled, its current count."""
    wanted = assignment.running
    if wanted is None:
        wanted = _number(report.status or {}, "replicas")
    if ref.kind in _COUNTED and not rule.health:
        return min(wanted, _number(report.status or {}, "readyReplicas")) if report.state == APPLIED else 0
    return wanted if is_ready(ref, assignment, report, rule) else 0


def is_complete(template: Object, report: Report) -> bool:
    """Return whether a cluster completed its part of this Job, rather than of an earlier Job with the same name."""
    if group_kind(template) != JOB or report.uid != template["metadata"].get("uid"):
        return False
    return is_true(report.status, "Complete")


def pods_refused(report: Report) -> int | None:
    """Return the Pod count if the member rejects new Pods, for example because of a quota. Otherwise None."""
    status = report.status or {}
    for condition in conditions_in(status):
        if (
            condition.get("type") == "ReplicaFailure"
            and condition.get("status") == "True"
            and condition.get("reason") == "FailedCreate"
        ):
            return _number(status, "replicas")
    return None


def _number(status: Object, field: str) -> int:
    value = status.get(field)
    return value if isinstance(value, int) else 0
