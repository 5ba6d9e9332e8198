"""Transfers ownership of a workload's replica count to and from the autoscalers in member clusters. Pure."""

from collections.abc import Mapping

from msgspec.structs import replace

from cluster.machinery.objects import Object
from federation.placement.plans import Assignment
from federation.placement.policies import DIVIDED, PropagationPolicy
from federation.placement.record import Record
from federation.placement.reports import APPLIED, NO_REPORT, Report
from federation.placement.status.conditions import is_true
from federation.placement.v1_preferences import with_annotations
from federation.placement.workloads import is_divided, replicas_of


def replicas_to_keep(
    template: Object, before: Record | None, reports: Mapping[str, Report], policy: PropagationPolicy
) -> int | None:
    """
    Return the replica count to write to the template after its autoscaler is deleted, as in a single cluster.

    This is the sum over clusters, or the maximum if replicas are duplicated. Return None if the template already has
    that count, no autoscaler has scaled it, the user has changed it since, or members have not reported yet.
    """
    metadata = template["metadata"]
    if before is None or not is_divided(template) or not before.clusters:
        return None
    if before.uid != metadata.get("uid") or before.generation != metadata.get("generation"):
        return None
    if any(assignment.replicas is not None for assignment in before.clusters):
        return None
    if all(assignment.initial is not None for assignment in before.clusters):
        if all(assignment.scaled is None for assignment in before.clusters):
            return None
    else:  # placed by a release that did not record autoscaler decisions
        reported = [reports.get(assignment.cluster, NO_REPORT) for assignment in before.clusters]
        if any(report.state != APPLIED or report.status is None for report in reported):
            return None
    counts = [assignment.replicas or 0 for assignment in with_running_replicas(before.clusters, reports)]
    running = sum(counts) if with_annotations(policy, template).division.mode == DIVIDED else max(counts)
    return running if running and running != replicas_of(template) else None


def with_running_replicas(held: tuple[Assignment, ...], reports: Mapping[str, Report]) -> tuple[Assignment, ...]:
    """Return the assignments with the replica counts that the members' autoscalers had set."""
    return tuple(
        assignment
        if assignment.replicas is not None
        else replace(assignment, replicas=_effective_replicas(assignment, reports), initial=None, scaled=None)
        for assignment in held
    )


def as_autoscaled(
    held: tuple[Assignment, ...], reports: Mapping[str, Report], scaled: Mapping[str, int]
) -> tuple[Assignment, ...]:
    """
    Return the assignments for an autoscaled workload. Each cluster starts from its current count.

    `scaled` has the latest autoscaler decision for each cluster.
    """
    return tuple(
        replace(
            assignment,
            replicas=None,
            surge=0,
            initial=assignment.initial
            or (assignment.running if assignment.running is not None else _effective_replicas(assignment, reports))
            or None,
            scaled=scaled.get(assignment.cluster, assignment.scaled),
        )
        for assignment in held
    )


def autoscaler_decisions(reports: Mapping[str, Report]) -> dict[str, int]:
    """Return the desired replicas of each cluster's autoscaler, omitting those that have never scaled."""
    return {
        cluster: wanted
        for cluster, report in reports.items()
        if (report.status or {}).get("lastScaleTime")
        and isinstance(wanted := (report.status or {}).get("desiredReplicas"), int)
        and (wanted > 0 or is_true(report.status, "ScaledToZero"))
    }


def autoscaled_replicas(assignment: Assignment, reports: Mapping[str, Report]) -> int:
    """Return the current replicas of a workload that the cluster autoscales."""
    value = (reports.get(assignment.cluster, NO_REPORT).status or {}).get("replicas")
    return value if isinstance(value, int) else _desired_replicas(assignment)


def _effective_replicas(assignment: Assignment, reports: Mapping[str, Report]) -> int:
    """Return the greater of the autoscaler's decision and the current replica count."""
    return max(_desired_replicas(assignment), autoscaled_replicas(assignment, reports))


def _desired_replicas(assignment: Assignment) -> int:
    return assignment.scaled or assignment.initial or 0
