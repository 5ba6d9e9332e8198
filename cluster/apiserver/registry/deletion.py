"""
Decides whether a delete removes an object immediately or marks it, pending finalizers or a grace period.

Pure functions. Source: k8s.io/apiserver, pkg/registry/rest/delete.go and deletionFinalizersForGarbageCollection in
pkg/registry/generic/registry/store.go.
"""

from datetime import datetime, timedelta

from cluster.api.resources import Resource
from cluster.apiserver.registry.strategy import DeletePlan
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import conflict
from cluster.machinery.timestamps import format_time

ORPHAN, FOREGROUND = "orphan", "foregroundDeletion"
_CONTAINER_RESOURCES = frozenset({"namespaces", "customresourcedefinitions.apiextensions.k8s.io"})
"""Resources that remain until their contents are deleted. Upstream has a different UID precondition error for them."""


def check_preconditions(resource: Resource, obj: Object, preconditions: Object) -> None:
    """Raise Conflict if a delete precondition fails."""
    metadata = obj["metadata"]
    # Upstream reports Events of both groups under the core group.
    group = "" if resource.kind == "Event" else resource.group
    uid, version = preconditions.get("uid"), preconditions.get("resourceVersion")
    if uid is not None and uid != metadata["uid"] and resource.qualified in _CONTAINER_RESOURCES:
        message = f"Precondition failed: UID in precondition: {uid}, UID in object meta: {metadata['uid']}"
        raise conflict(resource.group, resource.plural, metadata["name"], message)
    if uid is not None and uid != metadata["uid"]:
        message = (
            f"the UID in the precondition ({uid}) does not match the UID in record ({metadata['uid']}). "
            "The object might have been deleted and then recreated"
        )
        raise conflict(group, resource.kind, metadata["name"], message)
    if version is not None and version != metadata["resourceVersion"]:
        message = (
            f"the ResourceVersion in the precondition ({version}) does not match the ResourceVersion in record "
            f"({metadata['resourceVersion']}). The object might have been modified"
        )
        raise conflict(group, resource.kind, metadata["name"], message)


def finalizers_for(options: Object, present: list[str], default: str) -> list[str]:
    """Return the object's finalizers after a delete, adding or removing the two garbage collection finalizers."""
    policy = options.get("propagationPolicy")
    orphan = options.get("orphanDependents")
    if policy is None and orphan is not None:
        policy = "Orphan" if orphan else "Background"
    if policy is None:
        if ORPHAN in present:
            policy = "Orphan"
        elif FOREGROUND in present:
            policy = "Foreground"
        else:
            policy = default
    kept = [f for f in present if f not in (ORPHAN, FOREGROUND)]
    if policy == "Orphan":
        kept.append(ORPHAN)
    elif policy == "Foreground":
        kept.append(FOREGROUND)
    return kept


def mark(obj: Object, plan: DeletePlan, options: Object, default_policy: str, now: datetime) -> Object | None:
    """Return the object marked for deletion, or None if it can be removed immediately."""
    marked = copy_object(obj)
    metadata = marked["metadata"]
    finalizers = finalizers_for(options, list(metadata.get("finalizers") or []), default_policy)
    if not finalizers and not plan.graceful:
        return None
    if finalizers:
        metadata["finalizers"] = finalizers
    else:
        metadata.pop("finalizers", None)
    grace = plan.grace_seconds if plan.graceful else 0
    if not metadata.get("deletionTimestamp"):
        metadata["deletionTimestamp"] = format_time(now + timedelta(seconds=grace or 0))
        if grace is not None:
            metadata["deletionGracePeriodSeconds"] = grace
        if metadata.get("generation"):
            metadata["generation"] += 1
    elif grace is not None and grace < metadata.get("deletionGracePeriodSeconds", 0):
        # The grace period can only be shortened, because clients may rely on the deadline.
        metadata["deletionTimestamp"] = format_time(now + timedelta(seconds=grace))
        metadata["deletionGracePeriodSeconds"] = grace
    return marked


def final_state(obj: Object, now: datetime) -> Object:
    """Return the final state of an immediately removed object, for kinds that report its deletionTimestamp."""
    shown = copy_object(obj)
    metadata = shown["metadata"]
    if not metadata.get("deletionTimestamp"):
        metadata["deletionTimestamp"] = format_time(now)
        if metadata.get("generation"):
            metadata["generation"] += 1
    metadata["deletionGracePeriodSeconds"] = 0
    return shown


def grace_is_over(obj: Object) -> bool:
    """Return whether only finalizers still block the object's removal."""
    return not obj["metadata"].get("deletionGracePeriodSeconds")
