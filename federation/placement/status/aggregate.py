"""
Aggregates member statuses into the template's status, so that `kubectl rollout status`, `kubectl wait` and Helm see a
single object. Pure.

Counts are summed, each condition is the worst across members, and a generation is observed once every member has
observed its copy. Pods count wherever they run, including those awaiting replacement, except in unreachable members.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity, QuantityError
from federation.placement.kind_rules import NO_RULE, KindRule, RuleError, evaluate_status
from federation.placement.status.conditions import MESSAGE_LIMIT, conditions_in, is_true, merge_conditions, number
from federation.placement.status.job_status import aggregate_job
from federation.placement.tenancy.quota_shares import federation_status
from federation.placement.workloads import STATEFUL_SET, group_kind


@dataclass(frozen=True, slots=True)
class Reported:
    """The last known state of one member's copy."""

    cluster: str
    status: Object | None
    """None if the copy does not exist yet or its status is unknown."""
    generation: int = 0
    """metadata.generation of the copy in the member."""
    current: bool = True
    """Whether the copy was written from the template's current generation."""
    staying: bool = False
    """The cluster is being evicted, and the copy awaits its replacement."""
    lost: bool = False
    """The cluster is unreachable, so this report is stale."""


@dataclass(frozen=True, slots=True)
class _Counts:
    """The summed status fields: those always present, and those omitted when zero."""

    always: tuple[str, ...] = ()
    if_any: tuple[str, ...] = ()
    undecided: tuple[str, str] = ("", "")
    """A field that is zero until a member has computed it, and the field to use until then."""


_REPLICAS = _Counts(
    ("replicas",), ("fullyLabeledReplicas", "readyReplicas", "availableReplicas", "terminatingReplicas")
)
SUMMED: Mapping[tuple[str, str], _Counts] = {
    ("apps", "Deployment"): _Counts(
        (),
        (
            "replicas",
            "updatedReplicas",
            "readyReplicas",
            "availableReplicas",
            "unavailableReplicas",
            "terminatingReplicas",
        ),
    ),
    ("apps", "ReplicaSet"): _REPLICAS,
    ("", "ReplicationController"): _REPLICAS,
    ("apps", "StatefulSet"): _Counts(
        ("replicas", "availableReplicas"), ("readyReplicas", "currentReplicas", "updatedReplicas")
    ),
    ("apps", "DaemonSet"): _Counts(
        ("currentNumberScheduled", "numberMisscheduled", "desiredNumberScheduled", "numberReady"),
        ("updatedNumberScheduled", "numberAvailable", "numberUnavailable"),
    ),
    ("policy", "PodDisruptionBudget"): _Counts(
        ("disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods"), ()
    ),
    ("autoscaling", "HorizontalPodAutoscaler"): _Counts(
        ("desiredReplicas",), ("currentReplicas",), ("desiredReplicas", "currentReplicas")
    ),
}
_UNDERSTOOD = "StatusUnderstood"
OWN_STATUS = frozenset(
    [
        ("", "Namespace"),
        ("apiextensions.k8s.io", "CustomResourceDefinition"),
        ("apiregistration.k8s.io", "APIService"),
        ("certificates.k8s.io", "CertificateSigningRequest"),
    ]
)
"""Kinds whose status describes the federation API server itself and is not aggregated."""


def aggregate(template: Object, reports: Iterable[Reported], rule: KindRule = NO_RULE) -> Object | None:
    """
    Return the template's status in its kind's format, or None if it has none or the federation sets it itself.

    `reports` must include every cluster in the plan, even those without a copy yet. `rule` is the kind's KindRule.
    """
    kind = group_kind(template)
    all_reports = sorted(reports, key=lambda report: report.cluster)
    known = [report for report in all_reports if not report.staying]
    if kind in OWN_STATUS:
        return None
    if rule.summed and not rule.status:
        return _sum_counts(template, all_reports, _Counts((), rule.summed))
    if rule.status:
        return _aggregate_by_rule(template, known, rule)
    if kind in SUMMED:
        status = _sum_counts(template, all_reports, SUMMED[kind])
        return status | _revisions(known) if kind == STATEFUL_SET else status
    special = _SPECIAL.get(kind)
    if special is not None:
        return special(template, known)
    return _unknown_kind(template, known)


def observed_generation(template: Object, reports: Sequence[Reported]) -> int | None:
    """Return the template's generation if every member has observed its copy, otherwise the previous value."""
    generation = (template.get("metadata") or {}).get("generation")
    complete = bool(reports) and all(
        report.current
        and report.status is not None
        and number(report.status, "observedGeneration") >= report.generation
        for report in reports
    )
    before = (template.get("status") or {}).get("observedGeneration")
    return generation if complete else before


def _sum_counts(template: Object, reports: Sequence[Reported], counts: _Counts) -> Object:
    status: Object = {}
    planned = [report for report in reports if not report.staying]
    observed = observed_generation(template, planned)
    if observed is not None:
        status["observedGeneration"] = observed
    existing = [report.status for report in reports if not report.lost]
    late, until_then = counts.undecided
    for name in (*counts.always, *counts.if_any):
        total = sum(
            number(member_status, name) or (number(member_status, until_then) if name == late else 0)
            for member_status in existing
        )
        if total or name in counts.always:
            status[name] = total
    lost = {report.cluster for report in planned if report.lost}
    conditions = merge_conditions({report.cluster: None if report.lost else report.status for report in planned}, lost)
    if conditions:
        status["conditions"] = conditions
    return status


def _revisions(reports: Sequence[Reported]) -> Object:
    """Return StatefulSet revisions: those of the first member that is mid-rollout, or else of the first member."""
    pairs = [
        (report.status.get("currentRevision"), report.status.get("updateRevision"))
        for report in reports
        if report.status
    ]
    chosen = next((pair for pair in pairs if pair[0] != pair[1]), pairs[0] if pairs else (None, None))
    return {field: value for field, value in zip(("currentRevision", "updateRevision"), chosen, strict=True) if value}


def _job(template: Object, reports: Sequence[Reported]) -> Object:
    return aggregate_job(template, {report.cluster: report.status for report in reports})


def _load_balancer(_template: Object, reports: Sequence[Reported]) -> Object:
    """Merge the load balancer addresses of all members, without duplicates, in cluster name order."""
    addresses: list[Any] = []
    for report in reports:
        for entry in ((report.status or {}).get("loadBalancer") or {}).get("ingress") or ():
            if entry not in addresses:
                addresses.append(entry)
    return {"loadBalancer": {"ingress": addresses} if addresses else {}}


def _claim(_template: Object, reports: Sequence[Reported]) -> Object:
    """Aggregate a claim: Lost if lost anywhere, otherwise Bound if bound anywhere, with the smallest capacity."""
    phases = [(report.status or {}).get("phase") or "Pending" for report in reports]
    bound = "Bound" in phases and all(report.status for report in reports)  # it stays Pending where no Pod uses it
    status: Object = {"phase": "Lost" if "Lost" in phases else "Bound" if bound else "Pending"}
    modes = [mode for report in reports for mode in (report.status or {}).get("accessModes") or ()]
    if modes:
        status["accessModes"] = list(dict.fromkeys(modes))
    sizes = [size for report in reports if (size := ((report.status or {}).get("capacity") or {}).get("storage"))]
    if sizes and bound:
        status["capacity"] = {"storage": min(sizes, key=_size)}
    return status


def _cron_job(_template: Object, reports: Sequence[Reported]) -> Object:
    """Aggregate a CronJob's latest run times. References to active Jobs are member-local and omitted."""
    status: Object = {}
    for field in ("lastScheduleTime", "lastSuccessfulTime"):
        times = [report.status[field] for report in reports if report.status and report.status.get(field)]
        if times:
            status[field] = max(times)
    return status


def _quota(template: Object, reports: Sequence[Reported]) -> Object:
    """Sum the hard limits and usage of all members."""
    if (whole := federation_status(template, (report.status or {} for report in reports))) is not None:
        return whole
    status: Object = {}
    for field in ("hard", "used"):
        total: dict[str, Quantity] = {}
        for report in reports:
            for resource, amount in ((report.status or {}).get(field) or {}).items():
                try:
                    part = Quantity.parse(amount)
                except QuantityError:
                    continue  # an invalid quantity from a member; the Placement still has it
                total[resource] = total[resource] + part if resource in total else part
        if total:
            status[field] = {resource: str(amount) for resource, amount in sorted(total.items())}
    return status


def _unknown_kind(template: Object, reports: Sequence[Reported]) -> Object | None:
    """Return the fields on which the members agree, their merged conditions, and one that reports other differences."""
    statuses = {report.cluster: _as_of_template(template, report) for report in reports}
    if not any(report.status for report in reports):
        return None
    first, *others = statuses.values()
    observed = observed_generation(template, reports)
    is_counted = observed is not None and any("observedGeneration" in (report.status or {}) for report in reports)
    status = {key: value for key, value in first.items() if all(json_equal(each.get(key), value) for each in others)}
    differing = {key for each in statuses.values() for key in each} - status.keys()
    if differing and "conditions" not in status:
        status["conditions"] = _merged_conditions(statuses)
    if differing - {"conditions"}:
        listed = ", ".join(statuses)
        message = f"clusters {listed} report different statuses; the object's Placement has each of them"
        disagreement = _condition(template, reports, "ClustersAgree", "StatusesDiffer", message)
        status["conditions"] = [*conditions_in(status), disagreement]
    return status | ({"observedGeneration": observed} if is_counted else {})


def _as_of_template(template: Object, report: Reported) -> Object:
    """Return a member's status with the template's generations in its conditions. A copy counts its own."""
    status = {key: value for key, value in (report.status or {}).items() if key != "observedGeneration"}
    generation = number(template.get("metadata"), "generation")

    def translated(condition: Object) -> Object:
        if "observedGeneration" not in condition or not generation:
            return condition
        is_current = report.current and number(condition, "observedGeneration") >= report.generation
        return condition | {"observedGeneration": generation if is_current else generation - 1}

    conditions = [translated(condition) for condition in conditions_in(status)]
    return status | ({"conditions": conditions} if conditions else {})


def _merged_conditions(statuses: Mapping[str, Object]) -> list[Object]:
    """Each has the oldest generation that a member has observed, which `kubectl wait` compares with the object's."""
    merged = merge_conditions({cluster: {"conditions": conditions_in(each)} for cluster, each in statuses.items()})
    for condition in merged:
        same = (each for status in statuses.values() for each in conditions_in(status))
        same = (each for each in same if each.get("type") == condition["type"] and "observedGeneration" in each)
        if generations := [number(each, "observedGeneration") for each in same]:
            condition["observedGeneration"] = min(generations)
    return merged


def _aggregate_by_rule(template: Object, reports: Sequence[Reported], rule: KindRule) -> Object:
    """Aggregate with a KindRule. If it fails, use the default aggregation and add a condition with the error."""
    clusters = [
        {"name": report.cluster, "status": report.status or {}, "current": report.current} for report in reports
    ]
    try:
        status = evaluate_status(rule, template, clusters)
    except RuleError as error:
        without = _unknown_kind(template, reports) or {}
        message = f"KindRule {rule.name}: {error}"[:MESSAGE_LIMIT]
        conditions = [
            condition for condition in without.get("conditions") or () if condition.get("type") != _UNDERSTOOD
        ]
        failed = _condition(template, reports, _UNDERSTOOD, "RuleFailed", message)
        return without | {"conditions": [*conditions, failed]}
    observed = observed_generation(template, reports)
    if observed is not None and any("observedGeneration" in (report.status or {}) for report in reports):
        status.setdefault("observedGeneration", observed)
    return status


def _condition(template: Object, reports: Sequence[Reported], kind: str, reason: str, message: str) -> Object:
    """Build a False condition with all commonly required fields, without reading the clock."""
    reported = [
        entry
        for report in reports
        for entry in (report.status or {}).get("conditions") or ()
        if isinstance(entry, dict)
    ]
    times = [entry["lastTransitionTime"] for entry in reported if isinstance(entry.get("lastTransitionTime"), str)]
    since = max(times, default=(template.get("metadata") or {}).get("creationTimestamp"))
    condition = {"type": kind, "status": "False", "reason": reason, "message": message}
    return condition | ({"lastTransitionTime": since} if since else {})


def _service_export(_: Object, reports: Sequence[Reported]) -> Object:
    """Merge the conditions of the members that have the Service. Some types exist only where they apply."""
    exporting = [report for report in reports if is_true(report.status, "Valid")] or reports
    by_type: dict[str, dict[str, Object]] = {}
    for report in exporting:
        for condition in (report.status or {}).get("conditions") or ():
            by_type.setdefault(condition["type"], {})[report.cluster] = {"conditions": [condition]}
    return {"conditions": [merged for statuses in by_type.values() for merged in merge_conditions(statuses)]}


_SPECIAL: Mapping[tuple[str, str], Callable[[Object, Sequence[Reported]], Object]] = {
    ("batch", "Job"): _job,
    ("batch", "CronJob"): _cron_job,
    ("", "Service"): _load_balancer,
    ("networking.k8s.io", "Ingress"): _load_balancer,
    ("", "PersistentVolumeClaim"): _claim,
    ("", "ResourceQuota"): _quota,
    ("multicluster.x-k8s.io", "ServiceExport"): _service_export,
}


def _size(text: Any) -> int:
    try:
        return Quantity.parse(text).nanos
    except QuantityError:
        return 0
