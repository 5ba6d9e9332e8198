"""Gives the volumes that a member has kept their claims again. Every function can be repeated, and raises ApiError."""

import contextlib
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from cluster.api.resources import PODS, SECRETS
from cluster.api.storage.claims import is_bound_to
from cluster.client.rest import ApiClient, delete_if_present, get_or_none
from cluster.data.applications.changes.claims import VOLUMES, former_name, retained_copy, set_aside, volume_of
from cluster.data.applications.changes.rebinding import advance_rebinding, rebindable_volume
from cluster.data.applications.changes.saved_objects import SavedObjects, restore_objects, saved_form
from cluster.data.applications.contents import contents_of
from cluster.data.applications.objects import cleaned
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import mounted_claims
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, FEDERATION, STANDBY
from cluster.data.waiting import wait_until
from cluster.machinery.objects import Key, Object, annotations_of, key_of, labels_of, name_of
from cluster.machinery.status_errors import AlreadyExists
from federation.api.records.state import DeletedClaim
from federation.membership.retention.kept_volumes import RECLAIM_POLICY, kept_objects, release_patch
from federation.membership.retention.marks import is_managed, is_retained
from federation.membership.retention.unmerged import mark_unmerged

_WHY = "its deletion was undone"


class Rebound(NamedTuple):
    is_bound: bool
    note: str = ""


async def end_pods_of(member: ApiClient, claims: Iterable[Object]) -> None:
    """Delete the Pods of deleted claims. Such a claim lasts as long as they do, and cannot be brought back before."""
    for claim in claims:
        namespace, name = key_of(claim)
        live = await get_or_none(member, CLAIMS, name, namespace)
        if live and live["metadata"]["uid"] == claim["metadata"]["uid"] and live["metadata"].get("deletionTimestamp"):
            for pod in await list_all(member, PODS, namespace):
                is_running = pod["spec"].get("nodeName") and not pod["metadata"].get("deletionTimestamp")
                if is_running and name in mounted_claims(pod).values():
                    await delete_if_present(member, PODS, pod)


async def restore_kept(member: ApiClient, objects: Sequence[Object], saved: Collection[SavedObjects]) -> list[str]:
    """Create the record of a warm standby, and the objects that belong to the data. Return the warnings."""
    warnings: list[str] = []
    for obj in objects:
        namespace = key_of(obj).namespace
        if obj["kind"] == SECRETS.kind and STANDBY in labels_of(obj):
            with contextlib.suppress(AlreadyExists):
                await member.create(SECRETS, cleaned(obj, namespace))
        elif any(each.includes(obj) for each in saved):
            await restore_objects(member, namespace, [saved_form(obj, namespace)], warnings.append, replace=False)
    return warnings


async def rebind(member: ApiClient, old: Object) -> Rebound:
    """
    Take the next step in binding a deleted claim's volume to a new claim. Call it until the result `is_bound`.

    No other claim is replaced, and the volume gets its own reclaim policy again only once it is bound.
    """
    namespace, name = key_of(old)
    if (volume := await volume_of(member, old)) is None:
        return Rebound(is_bound=True, note=f"the volume of claim {name} no longer exists")
    named = (volume["spec"].get("claimRef") or {}).get("name")
    claim = await get_or_none(member, CLAIMS, named, namespace) if named else None
    if await rebindable_volume(member, old, claim) is None:
        return Rebound(is_bound=True, note=f"volume {name_of(volume)} no longer belongs to claim {name}")
    if is_bound_to(volume, old):
        claim = await _provide_claim(member, old)
    try:
        if claim is None or not await advance_rebinding(member, old, claim):
            return Rebound(is_bound=False)
    except BackupError as error:
        return Rebound(is_bound=False, note=error.why)
    if RECLAIM_POLICY in annotations_of(volume):
        await member.patch(VOLUMES, name_of(volume), release_patch(volume))
    if name_of(claim) == name:
        return Rebound(is_bound=True)
    return Rebound(True, f"another claim has the name {name}, so its files are in the retained claim {name_of(claim)}")


async def bring_back(member: ApiClient, schedule: Key, deleted: DeletedClaim, seconds: float) -> None:
    """Put a kept volume in the place of its unused successor, which is retained. Can also raise BackupError."""
    kept = (obj for obj in await kept_objects(member, [deleted.owner.uid]) if obj["kind"] == CLAIMS.kind)
    wanted = Key(schedule.namespace, deleted.name), deleted.contents
    if (old := next((claim for claim in kept if (key_of(claim), contents_of(claim).id) == wanted), None)) is None:
        return

    async def obstacle() -> str:
        volume, new = await volume_of(member, old), await get_or_none(member, CLAIMS, deleted.name, schedule.namespace)
        if volume and is_bound_to(volume, old) and new and new["spec"].get("volumeName") != name_of(volume):
            await mark_unmerged(member, new, schedule.name)
            marked = await member.get(CLAIMS, deleted.name, namespace=schedule.namespace)
            await set_aside(member, marked, "a restore has brought back the deleted claim", seconds)
        is_bound, note = await rebind(member, old)
        return "" if is_bound else note or f"claim {deleted.name} is not bound to its kept volume yet"

    await wait_until(obstacle, seconds)


async def _provide_claim(member: ApiClient, old: Object) -> Object | None:
    """Find or create the claim that is to get the volume. Return None while the old one or another is being deleted."""
    (namespace, name), volume = key_of(old), old["spec"]["volumeName"]
    if (live := await get_or_none(member, CLAIMS, name, namespace)) is None:
        return await member.create(CLAIMS, _manifest(old))
    if live["metadata"]["uid"] == old["metadata"]["uid"] or live["metadata"].get("deletionTimestamp"):
        return None
    if live["spec"].get("volumeName") == volume:
        return live
    if not live["spec"].get("volumeName") and live["spec"].get("storageClassName") == old["spec"].get(
        "storageClassName"
    ):
        patch = {"metadata": {"resourceVersion": live["metadata"]["resourceVersion"]}, "spec": {"volumeName": volume}}
        return await member.patch(CLAIMS, name, patch, namespace=namespace)
    beside = retained_copy(old, former_name(old), f"it has the data of {name} from before its deletion")
    return await get_or_none(member, CLAIMS, name_of(beside), namespace) or await member.create(CLAIMS, beside)


def _manifest(old: Object) -> Object:
    """Return the claim to create. It is marked as retained if it was federated, so that its template adopts it."""
    claim = cleaned(old, old["metadata"]["namespace"])
    claim["spec"]["volumeName"] = old["spec"]["volumeName"]
    if is_managed(old) or is_retained(old):
        marks = retained_copy(old, name_of(old), _WHY)["metadata"]
        earlier = {key: value for key, value in annotations_of(old).items() if key.startswith(FEDERATION)}
        claim["metadata"]["labels"] = labels_of(claim) | marks["labels"]
        claim["metadata"]["annotations"] = annotations_of(claim) | marks["annotations"] | earlier
    return claim
