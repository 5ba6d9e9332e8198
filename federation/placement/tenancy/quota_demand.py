"""Derives from Placements which Pods and claims each member still needs quota for. Pure."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from cluster.api import quota
from cluster.api.quota_scopes import scopes_match
from cluster.machinery.objects import Object
from federation.placement.tenancy.quota_shares import Amounts, MemberQuota, amounts_of, shares_of
from federation.placement.workloads import JOB, group_kind, is_finished, pod_template

MAX_PODS = 1000
"""The most Pods of one workload and member that are considered at a time."""
_CLAIMS = "persistentvolumeclaims"


@dataclass(slots=True)
class _Demand:
    waiting: list[Amounts] = field(default_factory=list)
    expected: list[Amounts] = field(default_factory=list)


def member_quotas(
    template: Object, placement: Object, others: Iterable[tuple[Object, Object]], reachable: Iterable[str]
) -> dict[str, MemberQuota]:
    """
    Return the state of a quota in each reachable member that has it.

    `others` are the templates in its namespace, each with its Placement.
    """
    total, shares = amounts_of(template["spec"].get("hard")), shares_of(template)
    placed = {item["name"] for item in placement["spec"].get("clusters") or ()} & set(reachable)
    demands = {cluster: _Demand() for cluster in placed}
    for other, other_placement in others:
        reports = _reports(other_placement)
        for entry in other_placement["spec"].get("clusters") or ():
            if entry["name"] in demands:
                _add(demands[entry["name"]], template, other, entry, reports.get(entry["name"]) or {})
    reports = _reports(placement)
    quotas = {}
    for cluster, demand in demands.items():
        status = (reports.get(cluster) or {}).get("status") or {}
        share = {name: shares.get(cluster, {}).get(name, 0) for name in total}
        enforced, used = amounts_of(status.get("hard")), amounts_of(status.get("used"))
        quotas[cluster] = MemberQuota(share, enforced, used, demand.waiting, demand.expected)
    return quotas


def _reports(placement: Object) -> dict[str, Object]:
    return {entry["name"]: entry for entry in (placement.get("status") or {}).get("clusters") or ()}


def _add(demand: _Demand, limit: Object, template: Object, entry: Object, report: Object) -> None:
    if group_kind(template) == ("", "PersistentVolumeClaim"):
        if not report.get("uid"):
            demand.waiting += _usage(limit, _CLAIMS, template)
        return
    pod = pod_template(template)
    if pod is None:
        return
    usage = list(_usage(limit, "pods", {"metadata": {}, "spec": pod.get("spec") or {}}))
    if group_kind(template) == ("batch", "CronJob"):
        job = template["spec"]["jobTemplate"].get("spec") or {}
        demand.expected += usage * min(MAX_PODS, job.get("parallelism", 1))
        return
    missing = min(MAX_PODS, _missing_pods(template, entry, report.get("status") or {}))
    claims = template["spec"].get("volumeClaimTemplates") or ()
    demand.waiting += [*usage, *(amounts for claim in claims for amounts in _usage(limit, _CLAIMS, claim))] * missing


def _usage(limit: Object, resource: str, obj: Object) -> Iterator[Amounts]:
    if not scopes_match(limit, resource, obj):
        return
    try:
        yield amounts_of({name: str(amount) for name, amount in quota.usage_of(resource, obj).items()})
    except (ValueError, TypeError, AttributeError, KeyError):
        return  # a custom resource whose `template` is not a valid Pod template


def _missing_pods(template: Object, entry: Object, status: Object) -> int:
    def count(values: Object, name: str) -> int:
        value = values.get(name)
        return value if isinstance(value, int) else 0

    if group_kind(template) == ("apps", "DaemonSet"):
        return max(0, count(status, "desiredNumberScheduled") - count(status, "currentNumberScheduled"))
    scaled = count(entry, "scaledReplicas") or count(entry, "initialReplicas")
    wanted = max(count(entry, "replicas") + count(entry, "surge"), scaled, count(entry, "leastReplicas"))
    if group_kind(template) == JOB:
        if "completions" in entry:
            wanted = min(wanted, count(entry, "completions") - count(status, "succeeded"))
        idle = is_finished({"status": status}) or template["spec"].get("suspend")
        return 0 if idle else max(0, wanted - count(status, "active"))
    running = count(status, "replicas")
    surges = group_kind(template) == ("apps", "Deployment") and count(status, "updatedReplicas") < wanted == running
    return max(0, wanted - running) + int(surges)
