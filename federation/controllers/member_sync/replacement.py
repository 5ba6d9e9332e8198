"""
Lets a new template take over the workload that the deletion of its predecessor has orphaned.

In a cluster, `kubectl delete --cascade=orphan` and a new apply change the immutable fields of a workload without a
restart. A member still has the whole workload after that deletion, so the sync repeats both steps there.
"""

from cluster.api.resources import Resource
from cluster.api.storage.claims import class_of_claim, requested_bytes
from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.client.rest import get_or_none
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import Object, annotations_of, key_of, name_of
from federation.member_copies.member_api import MemberApi
from federation.member_copies.tracking import ORPHANED, spec_digest
from federation.membership.retention.stateful_sets import DELETE, POLICY_FIELD, RETAIN, has_claims, ordinal_of_claim


class Replacing(Exception):
    """The member's workload is being replaced, and the sync must try again shortly. The message names the step."""


def is_orphaned(live: Object) -> bool:
    """Return whether a user has orphaned the workload at the federation, and no one has changed it since."""
    digest = annotations_of(live).get(ORPHANED)
    return digest is not None and digest == spec_digest(live)


async def replace_if_different(api: MemberApi, resource: Resource, wanted: Object, live: Object) -> None:
    """
    Return if `wanted` has the orphan's spec. Otherwise take the next step towards its deletion, and raise Replacing.

    An apply would not do for mutable fields either: it removes none from an object whose fields have no manager.
    """
    (namespace, name), uid = key_of(live), live["metadata"]["uid"]
    metadata = {field: value for field, value in wanted["metadata"].items() if field not in ("name", "uid")}
    trial = {**wanted, "metadata": {**metadata, "generateName": f"{name[:40].rstrip('.')}-"}}
    # A refusal must come now. After the deletion, it would leave the Pods without a controller.
    if spec_digest(await api.client.create(resource, trial, params={"dryRun": "All"})) == spec_digest(live):
        return
    if has_claims(live):
        await _stop_owning_claims(api, resource, live)
        for claim in await list_all(api.client, CLAIMS, namespace):
            await _disown(api, claim, uid)
            await _expand(api, claim, wanted)
    await api.delete(resource, namespace, name, uid, "Orphan")
    raise Replacing("the orphaned object is being replaced, and its Pods are kept")


async def _stop_owning_claims(api: MemberApi, resource: Resource, live: Object) -> None:
    """
    Raise Replacing until the controller adds no more owner references to the claims.

    The garbage collector orphans only the dependents that it has seen, and would delete a claim with a newer reference.
    """
    metadata, policy = live["metadata"], live["spec"].get(POLICY_FIELD) or {}
    if policy.get("whenDeleted") == DELETE:
        change = {"metadata": {"uid": metadata["uid"]}, "spec": {POLICY_FIELD: {"whenDeleted": RETAIN}}}
        live = await api.patch(resource, metadata, change, "merge")
    if (live.get("status") or {}).get("observedGeneration") != live["metadata"]["generation"]:
        raise Replacing("waiting for its controller in the cluster, before it is created again")


async def _disown(api: MemberApi, claim: Object, uid: str) -> None:
    owners = claim["metadata"].get("ownerReferences") or []
    if (others := [owner for owner in owners if owner["uid"] != uid]) != owners:
        metadata = {"uid": claim["metadata"]["uid"], "ownerReferences": others or None}
        await api.patch(CLAIMS, claim["metadata"], {"metadata": metadata}, "merge")


async def _expand(api: MemberApi, claim: Object, stateful_set: Object) -> None:
    """Give a replica's claim the size of its new template, if it can grow. The federation has no such claim to edit."""
    ordinal, is_bound = ordinal_of_claim(claim, stateful_set), (claim.get("status") or {}).get("phase") == "Bound"
    for template in stateful_set["spec"].get("volumeClaimTemplates") or ():
        is_own = name_of(claim) == f"{name_of(template)}-{name_of(stateful_set)}-{ordinal}"
        if is_own and is_bound and class_of_claim(claim) and requested_bytes(claim) < requested_bytes(template):
            storage_class = await get_or_none(api.client, STORAGE_CLASSES, class_of_claim(claim))
            if storage_class and storage_class.get("allowVolumeExpansion"):
                size = {"resources": {"requests": {"storage": template["spec"]["resources"]["requests"]["storage"]}}}
                await api.patch(CLAIMS, claim["metadata"], {"spec": size}, "merge")
