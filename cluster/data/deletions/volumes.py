"""Gives the volume of a deleted claim a claim again. Every function can be repeated, and raises ApiError."""

from typing import NamedTuple

from cluster.api.storage.claims import is_bound_to
from cluster.client.rest import ApiClient, get_or_none
from cluster.data import kinds
from cluster.data.applications.carrying.table import DATA_SOURCES
from cluster.data.applications.changes.claims import VOLUMES, former_name, retained_copy, volume_of
from cluster.data.applications.changes.rebinding import advance_rebinding, rebindable_volume
from cluster.data.applications.contents import is_retained
from cluster.data.applications.objects import cleaned
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, FEDERATION
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of, name_of

KEPT_FOR = f"{FEDERATION}kept-for"
"""Label of a member's Secrets and volumes: the UID of the template whose deletion they can undo."""
RECLAIM_POLICY = f"{FEDERATION}reclaim-policy"
"""Annotation of a volume that has the policy Retain until its claim is back: the policy that it had."""
STAYS = f"{FEDERATION}stays-retained"
"""Annotation of a kept volume whose claim has unmerged writes, or would have been retained. It never expires."""
POLICY_FIELD = "persistentVolumeReclaimPolicy"
_WHY = "its deletion was undone"


class Rebound(NamedTuple):
    is_bound: bool
    note: str = ""


def holding_patch(volume: Object) -> Object:
    """Return the merge patch that keeps a volume without its claim, until `release_patch` is applied."""
    policy = annotations_of(volume).get(RECLAIM_POLICY) or volume["spec"].get(POLICY_FIELD) or "Retain"
    return {"metadata": {"annotations": {RECLAIM_POLICY: policy}}, "spec": {POLICY_FIELD: "Retain"}}


def release_patch(volume: Object) -> Object:
    """Return the merge patch that gives a volume its own reclaim policy again, which deletes it if it has no claim."""
    metadata = {
        "uid": volume["metadata"]["uid"],
        "labels": dict.fromkeys((kinds.RETAINED, KEPT_FOR)),
        "annotations": dict.fromkeys((kinds.RETAINED_REASON, kinds.RETAINED_SINCE, RECLAIM_POLICY, STAYS)),
    }
    return {"metadata": metadata, "spec": {POLICY_FIELD: annotations_of(volume).get(RECLAIM_POLICY) or "Retain"}}


async def rebind(client: ApiClient, old: Object, *, in_place: bool = False) -> Rebound:
    """
    Take the next step in binding a deleted claim's volume to a new claim. Call it until the result `is_bound`.

    No other claim is replaced, and the volume gets its own reclaim policy again only once it is bound. A claim
    `in_place` keeps its data source, and a later `create_objects` gives it its owners and field managers.
    """
    namespace, name = key_of(old)
    if (volume := await volume_of(client, old)) is None:
        return Rebound(is_bound=True, note=f"the volume of claim {name} no longer exists")
    named = (volume["spec"].get("claimRef") or {}).get("name")
    claim = await get_or_none(client, CLAIMS, named, namespace) if named else None
    if await rebindable_volume(client, old, claim) is None:
        return Rebound(is_bound=True, note=f"volume {name_of(volume)} no longer belongs to claim {name}")
    if is_bound_to(volume, old):
        claim = await _provide_claim(client, old, in_place)
    try:
        if claim is None or not await advance_rebinding(client, old, claim):
            return Rebound(is_bound=False)
    except BackupError as error:
        return Rebound(is_bound=False, note=error.why)
    if RECLAIM_POLICY in annotations_of(volume):
        await client.patch(VOLUMES, name_of(volume), release_patch(volume))
    if name_of(claim) == name:
        return Rebound(is_bound=True)
    return Rebound(True, f"another claim has the name {name}, so its files are in the retained claim {name_of(claim)}")


async def _provide_claim(client: ApiClient, old: Object, in_place: bool) -> Object | None:
    """Find or create the claim that is to get the volume. Return None while the old one or another is being deleted."""
    (namespace, name), volume = key_of(old), old["spec"]["volumeName"]
    if (live := await get_or_none(client, CLAIMS, name, namespace)) is None:
        return await client.create(CLAIMS, _manifest(old, in_place))
    if live["metadata"]["uid"] == old["metadata"]["uid"] or live["metadata"].get("deletionTimestamp"):
        return None
    if live["spec"].get("volumeName") == volume:
        return live
    is_free = not live["spec"].get("volumeName") and not (in_place and kinds.STANDBY in labels_of(live))
    if is_free and live["spec"].get("storageClassName") == old["spec"].get("storageClassName"):
        patch = {"metadata": {"resourceVersion": live["metadata"]["resourceVersion"]}, "spec": {"volumeName": volume}}
        return await client.patch(CLAIMS, name, patch, namespace=namespace)
    beside = retained_copy(old, former_name(old), f"it has the data of {name} from before its deletion")
    return await get_or_none(client, CLAIMS, name_of(beside), namespace) or await client.create(CLAIMS, beside)


def _manifest(old: Object, in_place: bool) -> Object:
    """Return the claim to create. It is marked as retained if it was federated, so that its template adopts it."""
    claim = cleaned(old, old["metadata"]["namespace"])
    claim["spec"]["volumeName"] = old["spec"]["volumeName"]
    if in_place:
        claim["spec"] |= {name: old["spec"][name] for name in DATA_SOURCES if name in old["spec"]}
        claim["metadata"]["annotations"] = annotations_of(claim) | {kinds.SOURCE_UID: old["metadata"]["uid"]}
    if labels_of(old).get(kinds.MANAGED) == "true" or is_retained(old):
        marks = retained_copy(old, name_of(old), _WHY)["metadata"]
        earlier = {key: value for key, value in annotations_of(old).items() if key.startswith(FEDERATION)}
        claim["metadata"]["labels"] = labels_of(claim) | marks["labels"]
        claim["metadata"]["annotations"] = annotations_of(claim) | marks["annotations"] | earlier
    return claim
