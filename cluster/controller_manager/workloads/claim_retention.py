"""
Implement a StatefulSet's PersistentVolumeClaim retention policy with owner references. Pure.

Claims to delete with the set are owned by the set; claims to delete on scale-down are owned by the excess Pod. The
garbage collector deletes them. Source: kube-controller-manager, pkg/controller/statefulset/stateful_set_utils.go.
"""

from collections.abc import Sequence

from cluster.api import resources
from cluster.controller_manager.ownership import owner_reference
from cluster.machinery.objects import Object

STATEFUL_SETS = resources.named("statefulsets.apps")
_KINDS = {(r.api_version, r.kind): r for r in (STATEFUL_SETS, resources.PODS)}


def _policy(stateful_set: Object) -> tuple[bool, bool]:
    """Return whether claims are deleted with the set, and whether they are deleted on scale-down."""
    policy = stateful_set["spec"].get("persistentVolumeClaimRetentionPolicy") or {}
    return policy.get("whenDeleted") == "Delete", policy.get("whenScaled") == "Delete"


def _refers_to(reference: Object, owner: Object) -> bool:
    """Return whether a reference matches the owner's kind and name, ignoring the UID."""
    resource = _KINDS.get((reference["apiVersion"], reference["kind"]))
    return resource is not None and resource.kind == owner["kind"] and reference["name"] == owner["metadata"]["name"]


def _refers_to_set_or_pod(reference: Object, stateful_set: Object, pod: Object) -> bool:
    return _refers_to(reference, stateful_set) or _refers_to(reference, pod)


def is_of_former_pod(claim: Object, pod_name: str) -> bool:
    """Return whether a deleted Pod with this name owns the claim. A new Pod must not use such a claim."""
    references = claim["metadata"].get("ownerReferences") or ()
    return any(r["kind"] == "Pod" and r["apiVersion"] == "v1" and r["name"] == pod_name for r in references)


def blocks_pod(stateful_set: Object, claim: Object, pod_name: str) -> bool:
    return _policy(stateful_set)[1] and is_of_former_pod(claim, pod_name)


def has_other_controller(claim: Object, stateful_set: Object, pod: Object) -> bool:
    """Return whether another controller, or a former set or Pod, owns the claim. The policy then does not apply."""
    if not any(_policy(stateful_set)):
        return False
    uids = {stateful_set["metadata"]["uid"], pod["metadata"]["uid"]}
    return any(
        reference["uid"] not in uids
        and (_refers_to_set_or_pod(reference, stateful_set, pod) or reference.get("controller"))
        for reference in claim["metadata"].get("ownerReferences") or ()
    )


def first_owners(stateful_set: Object) -> list[Object]:
    """Return the owner references of a new claim, so that the policy applies even if its Pod cannot be created."""
    return [owner_reference(stateful_set, STATEFUL_SETS)] if _policy(stateful_set)[0] else []


def wanted_owners(claim: Object, stateful_set: Object, pod: Object, *, surplus: bool) -> Sequence[Object] | None:
    """
    Return the owner references that the policy requires, or None if no change is needed.

    Args:
        surplus: Whether the Pod is being removed by a scale-down.
    """
    before = list(claim["metadata"].get("ownerReferences") or ())
    stale = any(
        _refers_to(reference, owner) and reference["uid"] != owner["metadata"]["uid"]
        for reference in before
        for owner in (stateful_set, pod)
    )
    if stale:
        return None  # owned by a former set or Pod; left to the garbage collector
    others = [reference for reference in before if not _refers_to_set_or_pod(reference, stateful_set, pod)]
    when_deleted, when_scaled = _policy(stateful_set)
    wanted = others
    if not has_other_controller(claim, stateful_set, pod):
        if when_scaled and surplus:
            wanted = [*others, owner_reference(pod, resources.PODS)]
        elif when_deleted:
            wanted = [*others, owner_reference(stateful_set, STATEFUL_SETS)]
    return None if _comparable_references(wanted) == _comparable_references(before) else wanted


def is_urgent(claim: Object, owners: Sequence[Object]) -> bool:
    """Return whether new owners keep the claim from being deleted. Other changes wait until it is the Pod's turn."""
    before = claim["metadata"].get("ownerReferences") or ()
    added = [reference for reference in owners if reference not in before]
    return any(reference not in owners for reference in before) and all(r["kind"] != "Pod" for r in added)


def _comparable_references(references: Sequence[Object]) -> list[tuple[str, bool]]:
    return sorted((reference["uid"], bool(reference.get("controller"))) for reference in references)
