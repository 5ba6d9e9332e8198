"""Gives the volumes that a member has kept their claims again. Every function can be repeated, and raises ApiError."""

import contextlib
from collections.abc import Collection, Iterable
from typing import NamedTuple

from cluster.api.resources import PODS, SECRETS
from cluster.api.storage.claims import is_bound_to
from cluster.backups.claims import VOLUMES, former_name, retained_copy, set_contents, volume_of
from cluster.backups.history.contents import contents_of, is_marked_lost, lost_patch
from cluster.backups.kinds import CLAIMS, FEDERATION
from cluster.backups.objects import cleaned
from cluster.backups.selection import list_all
from cluster.backups.standby.record import STANDBY
from cluster.backups.workloads import mounted_claims
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of, name_of
from cluster.machinery.status_errors import AlreadyExists, Conflict, NotFound
from federation.membership.retention.kept_volumes import RECLAIM_POLICY, release_patch
from federation.membership.retention.marks import is_managed, is_retained

_WHY = "its deletion was undone"


class Rebound(NamedTuple):
    is_bound: bool
    note: str = ""


async def end_pods_of(member: ApiClient, claims: Iterable[Object]) -> None:
    """A deleted claim lasts as long as its Pods do, and cannot be brought back before it is gone."""
    for claim in claims:
        namespace, name = key_of(claim)
        live = await get_or_none(member, CLAIMS, name, namespace)
        if live and live["metadata"]["uid"] == claim["metadata"]["uid"] and live["metadata"].get("deletionTimestamp"):
            for pod in await list_all(member, PODS, namespace):
                is_running = pod["spec"].get("nodeName") and not pod["metadata"].get("deletionTimestamp")
                if is_running and name in mounted_claims(pod).values():
                    options = {"preconditions": {"uid": pod["metadata"]["uid"]}}
                    with contextlib.suppress(NotFound, Conflict):
                        await member.delete(PODS, name_of(pod), namespace=namespace, options=options)


async def restore_secrets(member: ApiClient, secrets: Iterable[Object], names: Collection[str]) -> None:
    """Create the record of a warm standby, and the Secrets with these names, which an operator had generated."""
    for secret in secrets:
        if name_of(secret) in names or STANDBY in labels_of(secret):
            with contextlib.suppress(AlreadyExists):
                await member.create(SECRETS, cleaned(secret, secret["metadata"]["namespace"]))


async def rebind(member: ApiClient, old: Object) -> Rebound:
    """Advance one claim. No other claim is replaced, and the volume is not reclaimed before it is bound."""
    namespace, name = key_of(old)
    if (volume := await volume_of(member, old)) is None:
        return Rebound(is_bound=True, note=f"the volume of claim {name} no longer exists")
    holder = volume["spec"].get("claimRef") or {}
    if holder.get("uid") == old["metadata"]["uid"]:
        if (claim := await _new_claim(member, old)) is None:
            return Rebound(is_bound=False)
        await set_contents(member, claim, contents_of(old))
        reference = {field: claim["metadata"][field] for field in ("name", "uid", "resourceVersion")}
        version = {"resourceVersion": volume["metadata"]["resourceVersion"]}
        await member.patch(VOLUMES, name_of(volume), {"metadata": version, "spec": {"claimRef": reference}})
        return Rebound(is_bound=False)
    claim = await get_or_none(member, CLAIMS, holder["name"], namespace) if holder.get("name") else None
    if claim is None or not is_bound_to(volume, claim):
        return Rebound(is_bound=True, note=f"volume {name_of(volume)} no longer belongs to claim {name}")
    if (claim.get("status") or {}).get("phase") != "Bound" or (volume.get("status") or {}).get("phase") == "Released":
        # The volume controller looks at a pending claim again when it changes.
        patch = {"metadata": {"annotations": {f"{FEDERATION}volume-version": volume["metadata"]["resourceVersion"]}}}
        await member.patch(CLAIMS, name_of(claim), patch, namespace=namespace)
        return Rebound(is_bound=False)
    if RECLAIM_POLICY in annotations_of(volume):
        if is_marked_lost(old):
            await member.patch(CLAIMS, name_of(claim), lost_patch(claim, "before its deletion"), namespace=namespace)
        await member.patch(VOLUMES, name_of(volume), release_patch(volume))
    if name_of(claim) == name:
        return Rebound(is_bound=True)
    return Rebound(True, f"another claim has the name {name}, so its files are in the retained claim {name_of(claim)}")


async def _new_claim(member: ApiClient, old: Object) -> Object | None:
    """Return the claim that is to get the volume, or None while the old one or another is being deleted."""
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
    """A template adopts a claim that is marked as retained."""
    claim = cleaned(old, old["metadata"]["namespace"])
    claim["spec"]["volumeName"] = old["spec"]["volumeName"]
    if is_managed(old) or is_retained(old):
        marks = retained_copy(old, name_of(old), _WHY)["metadata"]
        earlier = {key: value for key, value in annotations_of(old).items() if key.startswith(FEDERATION)}
        claim["metadata"]["labels"] = labels_of(claim) | marks["labels"]
        claim["metadata"]["annotations"] = annotations_of(claim) | marks["annotations"] | earlier
    return claim
