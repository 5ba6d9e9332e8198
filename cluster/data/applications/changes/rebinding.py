"""
Binds the volume of one claim to another claim. Nothing else that handles users' data writes a volume's claimRef.

Every function can be repeated after an interruption at any point, and raises BackupError or ApiError.
"""

from cluster.api.resources import named
from cluster.api.storage.claims import is_bound_to
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.contents import inherited_patch, lacks_marks_of
from cluster.data.errors import BackupError
from cluster.data.kinds import BINDING, CLAIMS
from cluster.data.waiting import wait_until
from cluster.machinery.objects import Object, annotations_of, key_of, name_of

_VOLUMES = named("persistentvolumes")


async def rebindable_volume(client: ApiClient, old: Object, new: Object | None = None) -> Object | None:
    """
    Return the volume of the claim `old`, if it still belongs to that claim or to `new` and is not being reclaimed.

    Anyone who can create a claim can name any volume in it, so only the volume's claimRef counts. If `old` has been
    deleted, its volume must have the reclaim policy Retain.
    """
    namespace, name = old["metadata"]["namespace"], old["spec"].get("volumeName")
    volume = await get_or_none(client, _VOLUMES, name) if name else None
    if volume is None or (volume["spec"].get("claimRef") or {}).get("namespace") != namespace:
        return None
    if new is not None and is_bound_to(volume, new):
        return volume
    if not is_bound_to(volume, old):
        return None
    if volume["spec"].get("persistentVolumeReclaimPolicy") == "Retain":
        return volume
    live = await get_or_none(client, CLAIMS, name_of(old), namespace)
    return volume if live and is_bound_to(volume, live) else None


async def rebind(client: ApiClient, old: Object, new: Object, seconds: float) -> None:
    """Bind the volume of the claim `old` to the claim `new`, which names it, and wait until that is complete."""

    async def obstacle() -> str:
        return "" if await advance_rebinding(client, old, new) else f"claim {name_of(new)} is not bound"

    await wait_until(obstacle, seconds)


async def advance_rebinding(client: ApiClient, old: Object, new: Object) -> bool:
    """
    Make the writes of `rebind` that are possible now, and return whether it is complete.

    The volume goes from one claim to the other in a single write, so it is never reclaimed. The new claim gets the
    marks of the old one first, so that nothing takes its files for other data, or lost files for intact ones.
    """
    namespace, name = key_of(new)
    claim = await client.get(CLAIMS, name, namespace=namespace)
    if claim["metadata"]["uid"] != new["metadata"]["uid"] or claim["metadata"].get("deletionTimestamp"):
        raise BackupError(f"claim {name} was deleted while it got the volume of claim {name_of(old)}")
    if namespace != old["metadata"]["namespace"] or claim["spec"].get("volumeName") != old["spec"].get("volumeName"):
        raise BackupError(f"the volume of claim {name_of(old)} needs the name {name}, but another claim has that name")
    if (volume := await rebindable_volume(client, old, claim)) is None:
        raise BackupError(f"volume {old['spec'].get('volumeName')} no longer belongs to claim {name_of(old)}")
    if not is_bound_to(volume, claim) or lacks_marks_of(claim, old):
        claim = await client.patch(CLAIMS, name, inherited_patch(claim, old), namespace=namespace)
    if not is_bound_to(volume, claim):
        volume = await client.patch(_VOLUMES, name_of(volume), _claim_ref_patch(old, claim), patch_type="json")
    # A volume that is still Released would be deleted as soon as it got the reclaim policy Delete again.
    is_complete = _phase(claim) == "Bound" and _phase(volume) not in ("Released", "Failed")
    # The volume controller of upstream Kubernetes looks at a pending claim again when it changes.
    version = None if is_complete else volume["metadata"]["resourceVersion"]
    if annotations_of(claim).get(BINDING) != version:
        metadata = {"uid": claim["metadata"]["uid"], "annotations": {BINDING: version}}
        await client.patch(CLAIMS, name, {"metadata": metadata}, namespace=namespace)
    return is_complete


def _claim_ref_patch(old: Object, new: Object) -> list[Object]:
    """Return a JSON patch that fails unless the volume still belongs to `old`."""
    operations = (("test", old, ("namespace", "uid")), ("add", new, ("name", "uid", "resourceVersion")))
    return [
        {"op": operation, "path": f"/spec/claimRef/{field}", "value": claim["metadata"][field]}
        for operation, claim, fields in operations
        for field in fields
    ]


def _phase(obj: Object) -> str:
    return str((obj.get("status") or {}).get("phase", ""))
