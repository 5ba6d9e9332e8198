"""Reads a template's scheduling inputs: whether it is divisible, its replica count and per-replica requests. Pure."""

from typing import Any

from cluster.api.pod_totals import containers_total
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Object, has_condition
from cluster.machinery.quantity import Quantity, QuantityError
from federation.api.node_fit import constraints_of
from federation.api.node_groups import is_counted
from federation.placement.members import NO_DEMAND, Demand

JOB, STATEFUL_SET = ("batch", "Job"), ("apps", "StatefulSet")
CRON_JOB = ("batch", "CronJob")
AUTOSCALER, QUOTA = ("autoscaling", "HorizontalPodAutoscaler"), ("", "ResourceQuota")
BACKUP_SCHEDULE = (SCHEDULES.group, SCHEDULES.kind)
DIVIDED_KINDS = frozenset(
    [("apps", "Deployment"), ("apps", "ReplicaSet"), ("", "ReplicationController"), STATEFUL_SET, JOB]
)


class ReadByRule(dict[str, Any]):
    """A template of a custom kind whose `spec` has been normalized by a KindRule to a Deployment's layout."""


class StoppedByRule(dict[str, Any]):
    """A template of a custom kind without replicas, whose KindRule says how to stop its Pods."""


def group_kind(template: Object) -> tuple[str, str]:
    return (template.get("apiVersion") or "").rpartition("/")[0], template.get("kind") or ""


def is_divided(template: Object) -> bool:
    """Return whether the kind has replicas that can be divided across clusters. Other kinds are duplicated."""
    return isinstance(template, ReadByRule) or group_kind(template) in DIVIDED_KINDS


def replicas_of(template: Object) -> int:
    """Return the count to divide: replicas, or a Job's parallelism. Defaults to 1, as on the server."""
    spec = template.get("spec") or {}
    value = spec.get("parallelism" if group_kind(template) == JOB else "replicas")
    return value if isinstance(value, int) and value >= 0 else 1


def is_indivisible(template: Object) -> bool:
    """Return whether this is an Indexed Job, which must run in one cluster so that its indexes stay unique."""
    return group_kind(template) == JOB and (template.get("spec") or {}).get("completionMode") == "Indexed"


def is_finished(job: Object) -> bool:
    """Return whether a Job or a copy of it has a terminal condition."""
    return has_condition(job, "Complete") or has_condition(job, "Failed")


def pod_template(template: Object) -> Object | None:
    """Return the PodTemplateSpec of a workload or CronJob, a Pod itself, or None."""
    spec = template.get("spec") or {}
    match template.get("kind"):
        case "Pod":
            return template
        case "CronJob":
            inner: Object | None = ((spec.get("jobTemplate") or {}).get("spec") or {}).get("template")
            return inner
        case _:
            nested = spec.get("template")
            return nested if isinstance(nested, dict) and isinstance(nested.get("spec"), dict) else None


def demand_of(template: Object) -> Demand:
    """Return one Pod's requests: the container sum or the largest init container if greater, plus overhead."""
    pod = pod_template(template)
    if pod is None:
        return NO_DEMAND
    spec = pod.get("spec") or {}
    inits = spec.get("initContainers") or ()
    container_resources = [container.get("resources") or {} for container in (*inits, *(spec.get("containers") or ()))]
    named = {
        name
        for resources in container_resources
        for field in ("requests", "limits")
        for name in resources.get(field) or ()
    }
    names = ("cpu", "memory", *sorted(filter(is_counted, named)))
    total = containers_total(spec, lambda container: {name: _request(name, container) for name in names})
    amounts = {name: total.get(name, 0) + _amount(name, (spec.get("overhead") or {}).get(name)) for name in names}
    return Demand(amounts.pop("cpu"), amounts.pop("memory"), amounts, constraints_of(spec))


def _request(name: str, container: Object) -> int:
    resources = container.get("resources") or {}
    requested = (resources.get("requests") or {}).get(name)
    return _amount(name, requested if requested is not None else (resources.get("limits") or {}).get(name))


def _amount(name: str, value: object) -> int:
    """Parse millicores or bytes. An invalid quantity counts as 0; the server rejects it anyway."""
    if not isinstance(value, (str, int, float)):
        return 0
    try:
        quantity = Quantity.parse(value)
    except QuantityError:
        return 0
    return quantity.milli if name == "cpu" else quantity.value
