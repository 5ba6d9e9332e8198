"""The fields of a copy that hold its member's share of the template, and the totals that they add up to. Pure."""

from collections.abc import Iterable, Mapping
from functools import reduce
from operator import add

from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity
from federation.placement.kind_rules import KindPaths, Path, value_at, with_value
from federation.placement.policies import DIVIDED, PropagationPolicy
from federation.placement.rendering import limits
from federation.placement.rendering.render import replicas_path
from federation.placement.tenancy.quota_shares import is_federation_wide
from federation.placement.v1_preferences import with_annotations
from federation.placement.workloads import AUTOSCALER, JOB, QUOTA, STATEFUL_SET, group_kind

ORDINALS, HARD = ("spec", "ordinals"), ("spec", "hard")
_BUDGETS: Mapping[str, tuple[Path, ...]] = {
    "Deployment": (("spec", "strategy", "rollingUpdate"),),
    "StatefulSet": (("spec", "updateStrategy", "rollingUpdate"),),
    "DaemonSet": (("spec", "updateStrategy", "rollingUpdate"),),
    "PodDisruptionBudget": (("spec", "minAvailable"), ("spec", "maxUnavailable")),
}


def counted_paths(template: Object, paths: KindPaths) -> dict[str, Path]:
    """Return the path of each count in a copy, by its field in a Placement's `spec.clusters`."""
    kind = group_kind(template)
    if kind == JOB:
        return {"replicas": ("spec", "parallelism"), "completions": ("spec", "completions")}
    if kind == AUTOSCALER:
        return {"replicas": ("spec", "maxReplicas"), "minReplicas": ("spec", "minReplicas")}
    if kind == QUOTA:
        return {"hard": HARD}
    path = replicas_path(template, paths)
    return {"replicas": path} if path else {}


def is_summed(template: Object, paths: KindPaths, policy: PropagationPolicy) -> bool:
    """Return whether the counts of the copies add up to the template's, instead of each being equal to it."""
    if group_kind(template) in (AUTOSCALER, QUOTA):
        return limits.are_divided(template, policy)
    return bool(counted_paths(template, paths)) and with_annotations(policy, template).division.mode == DIVIDED


def budget_paths(template: Object) -> tuple[Path, ...]:
    """Return the fields that the federation computes for each member, and that cannot be added up."""
    return _BUDGETS.get(template["kind"], ())


def entry_of(cluster: str, applied: Object, live: Object, paths: KindPaths, *, summed: bool) -> Object:
    """Return the entry of a Placement's `spec.clusters` that assigns to the member what it runs."""
    entry: Object = {"name": cluster}
    counted = counted_paths(applied, paths) if summed or group_kind(applied) not in (AUTOSCALER, QUOTA) else {}
    for field, path in counted.items():
        if (count := value_at(applied, path)) is not None:
            entry[field] = count
        elif field == "replicas" and (count := value_at(live, path)) is not None:
            entry["initialReplicas"] = count  # the member's autoscaler sets it
    if summed and group_kind(applied) == STATEFUL_SET and "replicas" in entry:
        entry["ordinalStart"] = value_at(applied, (*ORDINALS, "start")) or 0
    return entry


def counts_of(entry: Object) -> Object:
    """Return the counts that an entry makes its member run."""
    counts = {name: entry[name] for name in ("replicas", "completions", "minReplicas", "hard") if name in entry}
    return counts | ({"replicas": counts["replicas"] + (entry.get("surge") or 0)} if "replicas" in counts else {})


def with_totals(template: Object, paths: KindPaths, entries: Iterable[Object]) -> Object:
    """Return the template with the sum of each count that the entries have."""
    if is_federation_wide(template):
        return template  # its shares follow demand, and each member has the full object counts
    listed = list(entries)
    for field, path in counted_paths(template, paths).items():
        counts = [entry[field] for entry in listed if field in entry]
        if counts:
            template = with_value(template, path, _sum_limits(counts) if path == HARD else sum(counts))
    if starts := [entry["ordinalStart"] for entry in listed if "ordinalStart" in entry and entry.get("replicas")]:
        spec = {name: value for name, value in template["spec"].items() if name != "ordinals"}
        template = {**template, "spec": spec | ({"ordinals": {"start": min(starts)}} if min(starts) else {})}
    return template


def _sum_limits(quotas: list[Object]) -> Object:
    names = {name: None for quota in quotas for name in quota}
    return {
        name: str(reduce(add, (Quantity.parse(quota[name]) for quota in quotas if name in quota))) for name in names
    }


def count_of(template: Object, paths: KindPaths) -> int | None:
    count: int | None = value_at(template, counted_paths(template, paths)["replicas"])
    return count
