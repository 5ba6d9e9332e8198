"""Builds the policy and the schedule that protect a namespace. Their fields that no spec decides stay. Pure."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from cluster.api.resources import Resource
from cluster.data.kinds import KEYED_KINDS, RETENTION_SCOPE, SCHEDULES, WHOLE_HISTORY
from cluster.machinery.objects import Object, labels_of, name_of
from federation.api.resources import PROPAGATION_POLICIES
from federation.applications.description.settings import affinities_for, policy_fields, schedule_fields, with_fields
from federation.applications.description.spec import Protection
from federation.membership.abilities import abilities_of
from federation.placement.policies import EVERYTHING

PROTECTION = "federation.hanse.io/protection"
"""Label of the objects that `federate protect`, or the federation for a ProtectedApplication, has written."""
_RETENTION = {"last": 12, "hourly": 24, "daily": 7, "weekly": 4, "monthly": 6}


def is_own(obj: Object) -> bool:
    return PROTECTION in labels_of(obj)


def pin_name(namespace: str) -> str:
    """Return the name of the policy that keeps a namespace in its cluster during the takeover."""
    return f"{namespace[:50].rstrip('-')}-takeover"


def own_object(resource: Resource, namespace: str, name: str, **fields: Object) -> Object:
    metadata = {"name": name, "namespace": namespace, "labels": {PROTECTION: "true"}}
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}


def data_of(policy: Object | None) -> Object:
    return ((policy or {}).get("spec", {}).get("failover") or {}).get("data") or {}


def group_of(policy: Object | None) -> list[str]:
    return list(data_of(policy).get("group") or ())


def group_patch(namespaces: Sequence[str]) -> Object:
    """Return the merge patch that gives a policy this group. One namespace is no group."""
    return {"spec": {"failover": {"data": {"group": list(namespaces) if namespaces[1:] else None}}}}


def named_clusters(policy: Object | None) -> list[str]:
    """Return the clusters of a policy that names them one by one, as a spec does, and otherwise none."""
    groups = (policy or {}).get("spec", {}).get("placement", {}).get("clusterAffinities") or []
    names = [name for group in groups for name in group.get("clusterNames") or ()]
    return names if len(set(names)) == len(names) > 1 and groups == affinities_for(names) else []


def priority_above(lower: Iterable[Object]) -> int:
    """Return the priority with which the protection's policy takes precedence over these."""
    return int(max([1, *(policy["spec"].get("priority", 0) + 1 for policy in lower)]))


def with_defaults(wanted: Protection, policy: Object | None, clusters: Iterable[Object]) -> Protection:
    """Turn on the warm standby and fencing if the spec omits them, and the policy has them or its clusters can."""
    data, members = data_of(policy), {name_of(cluster): cluster for cluster in clusters}
    names = (wanted.cluster, *wanted.standbys)
    able = [abilities_of(members[name]) for name in names] if members.keys() >= set(names) else []
    can_be_warm = bool(able) and able[0].warm_standby and any(each.warm_standby for each in able[1:])
    can_fence = bool(able) and all(each.fencing for each in able)
    is_warm = "warmStandby" in data or can_be_warm if wanted.warm_standby is None else wanted.warm_standby
    return replace(
        wanted,
        warm_standby=is_warm and "replication" not in data,
        fencing=bool(data.get("fencing")) or can_fence if wanted.fencing is None else wanted.fencing,
    )


def policy_object(
    wanted: Protection, namespace: str, group: Sequence[str], stored: Object | None, others: Iterable[Object]
) -> Object:
    """Return the policy. A new one takes precedence over the `others`."""
    new = {"resourceSelectors": [dict(EVERYTHING)], "priority": priority_above(others)}
    spec: Object = stored["spec"] if stored else new
    if not data_of(stored) and "clusterAffinity" in spec.get("placement", ()):  # that of `unprotected_spec`
        spec = {**spec, "placement": {}}
    spec = with_fields(spec, policy_fields(wanted, namespace, group, spec))
    return own_object(PROPAGATION_POLICIES, namespace, namespace, spec=spec)


def schedule_object(wanted: Protection, namespace: str, stored: Object | None) -> Object:
    spec = stored["spec"] if stored else {"retention": dict(_RETENTION), "savedObjects": sorted(KEYED_KINDS)}
    spec = with_fields(spec, schedule_fields(wanted, namespace, spec))
    schedule = own_object(SCHEDULES, namespace, namespace, spec=spec)
    if not stored:  # for an existing schedule, this would be the consent to delete older backups
        schedule["metadata"]["annotations"] = {RETENTION_SCOPE: WHOLE_HISTORY}
    return schedule


def unprotected_spec(stored: Object, cluster: str) -> Object:
    """Return a policy's spec that only keeps the workloads in one cluster. In others, they would start empty."""
    spec = {field: value for field, value in stored["spec"].items() if field != "failover"}
    placement = {"clusterAffinity": {"clusterNames": [cluster]}, "clusterTolerations": [{"operator": "Exists"}]}
    return {**spec, "placement": placement}
