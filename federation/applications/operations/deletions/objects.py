"""Which deleted objects are kept, and in which form and order they are created again. Pure."""

from collections.abc import Iterable, Sequence

from cluster.api.resources import Resource
from cluster.data.applications.carrying.rules import drop_fields, stays
from cluster.data.applications.carrying.table import Way
from cluster.data.applications.finished_jobs import is_finished_job
from cluster.data.applications.objects import in_creation_order
from cluster.data.deletions.entries import Role, as_installed, is_shared_part
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import Object, annotations_of, copy_object, name_of
from federation.api import resources as own
from federation.api.owners import owners_of
from federation.applications.operations.deletions.record import Application
from federation.membership.retention.stateful_sets import DELETE, POLICY_FIELD, has_claims
from federation.placement.not_propagated import is_propagated_kind
from federation.placement.rollout.revisions import snapshot_source
from federation.placement.volumes.patterns import claims_of, is_opaque, may_have_data

_PROPAGATING = (own.PROPAGATION_POLICIES, own.CLUSTER_PROPAGATION_POLICIES)
POLICIES = (*_PROPAGATING, own.OVERRIDE_POLICIES, own.DNS_POLICIES, own.SCALING_SCHEDULES)


def is_policy(obj: Object) -> bool:
    return any((kind.api_version, kind.kind) == (obj["apiVersion"], obj["kind"]) for kind in POLICIES)


def is_description(obj: Object) -> bool:
    """Return whether the object is a ProtectedApplication with a spec. The federation creates the others itself."""
    kind = own.PROTECTED_APPLICATIONS
    return (obj["apiVersion"], obj["kind"]) == (kind.api_version, kind.kind) and bool(obj.get("spec"))


def is_kept(resource: Resource, obj: Object) -> bool:
    """Return whether a user wrote the object, and it belongs to a namespace or to a Helm release in one."""
    if is_policy(obj) or is_description(obj) or resource.qualified == "namespaces":
        return True
    is_owned = resource.namespaced or is_shared_part(obj)
    return is_owned and is_propagated_kind(resource) and not (stays(obj, Way.UNDO) or snapshot_source(obj))


def role_of(
    obj: Object, applications: Sequence[Application], placement: Object | None, options: Object, *, is_ending: bool
) -> Role | None:
    """Return the role, or None for an object that is not kept. `is_ending` if its namespace is being deleted."""
    schedules, kind = {application.schedule for application in applications}, (obj["apiVersion"], obj["kind"])
    if kind == ("v1", "Namespace") or (kind == (SCHEDULES.api_version, SCHEDULES.kind) and name_of(obj) in schedules):
        return Role.PROTECTION
    if is_description(obj):
        return Role.PROTECTION
    if is_policy(obj) and ((obj["spec"].get("failover") or {}).get("data") or {}).get("backupSchedule") in schedules:
        return Role.PROTECTION
    if kind == ("v1", "Secret") and any(application.secret == name_of(obj) for application in applications):
        return Role.PASSWORD
    if is_shared_part(obj) and not is_policy(obj):
        return Role.OTHER
    if is_ending:
        return Role.DATA
    if obj["kind"] == own.CLUSTER_PROPAGATION_POLICIES.kind or _is_cleaned_up(obj):
        return None
    is_orphaning = options.get("propagationPolicy") == "Orphan" or options.get("orphanDependents")
    if is_policy(obj) or is_orphaning:
        return Role.OTHER
    # Most custom resources have no claims. Those that the policy selects may.
    is_stray = is_opaque(obj) and placement is not None and "follows" not in placement["spec"]
    return Role.DATA if obj["kind"] == CLAIMS.kind or (may_have_data(obj) and not is_stray) else Role.OTHER


def _is_cleaned_up(obj: Object) -> bool:
    return is_finished_job(obj) and ("ttlSecondsAfterFinished" in obj["spec"] or "helm.sh/hook" in annotations_of(obj))


def stateful_set_claims(obj: Object) -> tuple[str, ...]:
    """Return the patterns of the claims that a StatefulSet creates, or none for another object."""
    return tuple(pattern for pattern in claims_of(obj) if pattern.endswith("*")) if has_claims(obj) else ()


def destroyed_claims(obj: Object, applications: Iterable[Application]) -> tuple[str, ...]:
    """Return the patterns of the claims that the members may delete with the object."""
    if obj["kind"] == CLAIMS.kind:
        return (name_of(obj),)
    if has_claims(obj) and (obj["spec"].get(POLICY_FIELD) or {}).get("whenDeleted") == DELETE:
        return stateful_set_claims(obj)
    return (
        tuple(claim for each in applications for claim in each.claims)
        if is_opaque(obj) and not is_shared_part(obj)
        else ()
    )


def in_restore_order(objects: Iterable[Object]) -> list[Object]:
    """Sort policies first, and BackupSchedules and their spec last, so that the first backup knows all claims."""
    ordered = in_creation_order(objects)
    return sorted(ordered, key=lambda obj: (not is_policy(obj), is_description(obj), obj["kind"] == SCHEDULES.kind))


def to_create(obj: Object) -> Object:
    """Return the object without what the API server has assigned to it. Its owners and managers follow later."""
    wanted = copy_object(obj)
    drop_fields(wanted, Way.UNDO)
    return as_installed(wanted)


def later_metadata(obj: Object, owner_uids: dict[tuple[str, str], str]) -> Object:
    """Return the field managers, which `kubectl apply` and Helm rely on, and the owners that have a UID."""
    owners = [
        {**owner, "uid": uid} for owner in owners_of(obj) if (uid := owner_uids.get((owner["kind"], owner["name"])))
    ]
    managers = [entry for entry in obj["metadata"].get("managedFields") or () if not entry.get("subresource")]
    return {"ownerReferences": owners or None, "managedFields": managers or [{}]}
