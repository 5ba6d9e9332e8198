"""Builds the policy and the schedule that protect a namespace. What an earlier run or the user has set stays. Pure."""

from collections.abc import Iterable, Sequence

from cluster.api.resources import Resource
from cluster.backups.kinds import RETENTION_SCOPE, SCHEDULES, WHOLE_HISTORY
from cluster.backups.workloads import pod_of
from cluster.machinery.objects import Object, copy_object, labels_of, name_of
from federation.api.resources import PROPAGATION_POLICIES
from federation.host.protection import settings
from federation.host.protection.options import Options, rejected
from federation.host.protection.settings import Basis, recorded_basis
from federation.placement.policies import EVERYTHING

PROTECTION = "federation.hanse.io/protection"
"""Label of the objects that `federate protect` has written."""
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


def policy_object(
    options: Options,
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
        names = ["primary", "standby", *(f"standby-{number}" for number in range(2, len(clusters)))]
        groups = [{"affinityName": name, "clusterNames": [each]} for name, each in zip(names, clusters, strict=True)]
        spec["placement"] = {"clusterAffinities": groups}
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
    limit = options.loss_seconds or (before.max_loss_seconds if before else 0)
    basis = Basis(
        warm=is_warm and not (limit and "replication" in data),  # beside replicas, the limit applies to the backups
        fencing=bool(data.get("fencing")),
        max_loss_seconds=limit,
        max_downtime_seconds=options.recovery_seconds or (before.max_downtime_seconds if before else 0),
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


def unprotected_spec(stored: Object, cluster: str) -> Object:
    """Without a policy, the workloads would spread over all members, and start there on empty claims."""
    spec = {field: value for field, value in stored["spec"].items() if field != "failover"}
    placement = {"clusterAffinity": {"clusterNames": [cluster]}, "clusterTolerations": [{"operator": "Exists"}]}
    return {**spec, "placement": placement}


def schedule_object(
    options: Options,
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


def check_container(options: Options, workloads: Sequence[Object], stored: Object | None) -> Object | None:
    """Return the drill's check, if the options have one. `stored` is the schedule. Raises WrongInputError."""
    if not options.check:
        return None
    container: Object = {"image": options.check_image}
    if not (options.check_image or options.check_from):
        if not stored or not (earlier := (stored["spec"].get("drill") or {}).get("check")):
            raise rejected("the first --check needs --check-from or --check-image", "Add one of them.")
        container = {field: value for field, value in earlier.items() if field != "args"}
    if options.check_from:
        titles = {f"{workload['kind'].lower()}/{name_of(workload)}": workload for workload in workloads}
        if (pod := pod_of(titles[key]) if (key := options.check_from.lower()) in titles else None) is None:
            known = f"Name one of {', '.join(sorted(titles))}." if titles else "Use --check-image instead."
            raise rejected(f"namespace {options.namespace} has no workload {options.check_from}", known)
        first, user = pod["spec"]["containers"][0], pod["spec"].get("securityContext") or {}
        container = {field: first[field] for field in ("image", "env", "envFrom") if field in first}
        shared = ("runAsUser", "runAsGroup", "runAsNonRoot", "seccompProfile")
        if context := {field: user[field] for field in shared if field in user} | first.get("securityContext", {}):
            container["securityContext"] = context
        container["image"] = options.check_image or container["image"]
    # The kubelet would otherwise expand $(NAME) and reduce $$.
    return {**copy_object(container), "command": ["sh", "-ec", options.check.replace("$", "$$")]}


def for_repository(obj: Object) -> Object:
    """Return the object for a Git repository, without the request for a single drill."""
    copy = copy_object(obj)
    copy["spec"].get("drill", {}).pop("request", None)
    return copy
