"""Builds the policy and the schedule that protect a namespace. What an earlier run or the user has set stays. Pure."""

from collections.abc import Iterable, Sequence

from cluster.api.resources import Resource
from cluster.data.kinds import RETENTION_SCOPE, SCHEDULES, WHOLE_HISTORY
from cluster.machinery.objects import Object, copy_object, labels_of
from federation.api.resources import PROPAGATION_POLICIES
from federation.applications.description import settings
from federation.applications.description.settings import Basis, Choices, recorded_basis
from federation.placement.policies import EVERYTHING

PROTECTION = "federation.hanse.io/protection"
"""Label of the objects that `federate protect`, or the federation for a ProtectedApplication, has written."""
_RETENTION = {"last": 12, "hourly": 24, "daily": 7, "weekly": 4, "monthly": 6}
WEEKLY = "0 3 * * 0"


def is_own(obj: Object) -> bool:
    return PROTECTION in labels_of(obj)


def secret_name(namespace: str) -> str:
    return f"{namespace}-repository"


def own_object(resource: Resource, namespace: str, name: str, **fields: Object) -> Object:
    metadata = {"name": name, "namespace": namespace, "labels": {PROTECTION: "true"}}
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}


def data_of(policy: Object | None) -> Object:
    return ((policy or {}).get("spec", {}).get("failover") or {}).get("data") or {}


def group_of(policy: Object | None) -> list[str]:
    return list(data_of(policy).get("group") or ())


def set_group(data: Object, namespaces: Sequence[str]) -> None:
    """Name the group in a policy's `failover.data`. One namespace is no group."""
    if namespaces[1:]:
        data["group"] = list(namespaces)
    else:
        data.pop("group", None)


def affinities_for(clusters: Sequence[str]) -> list[Object]:
    names = ["primary", "standby", *(f"standby-{number}" for number in range(2, len(clusters)))]
    return [{"affinityName": name, "clusterNames": [each]} for name, each in zip(names, clusters, strict=True)]


def priority_above(stored: Object | None, lower: Iterable[Object]) -> int:
    """Return the priority with which the protection's policy takes precedence over these."""
    own = stored["spec"].get("priority", 0) if stored else 1
    return int(max([own, *(policy["spec"].get("priority", 0) + 1 for policy in lower)]))


def policy_object(
    options: Choices,
    stored: Object | None,
    clusters: Sequence[str],
    priority: int,
    *,
    is_warm: bool,
    can_fence: bool,
    takes_snapshots: bool = False,
) -> Object:
    """`clusters` begins with the primary. If it is empty, the stored policy keeps its own."""
    spec: Object = copy_object(stored["spec"]) if stored else {"resourceSelectors": [dict(EVERYTHING)]}
    if clusters:
        spec["placement"] = {"clusterAffinities": affinities_for(clusters)}
    if priority > spec.get("priority", 0):
        spec["priority"] = priority
    data = spec.setdefault("failover", {}).setdefault("data", {"backupSchedule": options.namespace})
    set_group(data, options.group)
    if can_fence:
        data.setdefault("fencing", True)
    else:
        data.pop("fencing", None)
    if is_warm and "replication" not in data:
        data.setdefault("warmStandby", {})
    before = recorded_basis(stored, data_of(stored)) if stored and data_of(stored) else None
    limit = options.loss_seconds or (before.max_loss_seconds if before and not options.drops_loss_limit else 0)
    downtime = before.max_downtime_seconds if before and not options.drops_downtime_limit else 0
    basis = Basis(
        warm=is_warm and not (limit and "replication" in data),  # beside replicas, the limit applies to the backups
        fencing=bool(data.get("fencing")),
        max_loss_seconds=limit,
        max_downtime_seconds=options.recovery_seconds or downtime,
        # A repeated command must not raise the possible loss of a namespace that is already protected.
        snapshots=takes_snapshots and (before is None or before.snapshots),
    )
    settings.set_loss(data, before, basis, is_given=bool(options.loss_seconds))
    settings.set_timers(spec["failover"], before, basis, is_given=bool(options.recovery_seconds))
    policy = own_object(PROPAGATION_POLICIES, options.namespace, options.namespace, spec=spec)
    policy["metadata"]["annotations"] = basis.annotations()
    return policy


def basis_of(policy: Object) -> Basis:
    return recorded_basis(policy, data_of(policy))


def why_limit_is_unattainable(policy: Object) -> str:
    """Name a limit that the data would always exceed, because then no failover would start by itself."""
    basis, limit = basis_of(policy), data_of(policy).get("maxAgeSeconds")
    what = "a warm standby's copies" if basis.warm else "backups without a warm standby"
    return (
        f"{what} cannot keep the loss within {limit} s" if limit == basis.max_loss_seconds < basis.minimum_loss else ""
    )


def unprotected_spec(stored: Object, cluster: str) -> Object:
    """Without a policy, the workloads would spread over all members, and start there on empty claims."""
    spec = {field: value for field, value in stored["spec"].items() if field != "failover"}
    placement = {"clusterAffinity": {"clusterNames": [cluster]}, "clusterTolerations": [{"operator": "Exists"}]}
    return {**spec, "placement": placement}


def schedule_object(
    options: Choices,
    stored: Object | None,
    policies: tuple[Object | None, Object],
    url: str,
    check: Object | None,
    **named: Iterable[str],
) -> Object:
    """Build the schedule for the stored and the new policy. `named` has further entries of its lists."""
    namespace = options.namespace
    spec: Object = copy_object(stored["spec"]) if stored else {"retention": dict(_RETENTION)}
    before, basis = recorded_basis(stored, data_of(policies[0])) if stored else None, basis_of(policies[1])
    settings.set_backup_interval(spec, before, basis, is_given=bool(options.loss_seconds))
    spec["repository"] = {"secretName": secret_name(namespace), **spec.get("repository", {}), "url": url}
    if options.drills is False:
        spec.pop("drill", None)
    elif options.drills or check or not stored:
        spec.setdefault("drill", {"schedule": WEEKLY}).update({"check": check} if check else {})
    if options.consistency:
        spec["consistency"] = options.consistency
    for field, names in named.items():
        if merged := sorted({*names, *(spec.get(field) or ())}):
            spec[field] = merged
    schedule = own_object(SCHEDULES, namespace, namespace, spec=spec)
    schedule["metadata"]["annotations"] = basis.annotations()
    if not stored:  # for an existing schedule, this would be the consent to delete older backups
        schedule["metadata"]["annotations"][RETENTION_SCOPE] = WHOLE_HISTORY
    return schedule


def for_repository(obj: Object) -> Object:
    """Return the object for a Git repository, without the request for a single drill."""
    copy = copy_object(obj)
    copy["spec"].get("drill", {}).pop("request", None)
    return copy
