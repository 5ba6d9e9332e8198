"""Gives the volumes that a member has kept their claims again. Every function can be repeated, and raises ApiError."""

import contextlib
from collections.abc import Collection, Iterable, Sequence

from cluster.api.resources import PODS, SECRETS
from cluster.api.storage.claims import is_bound_to
from cluster.client.rest import ApiClient, delete_if_present, get_or_none
from cluster.data.applications.changes.claims import set_aside, volume_of
from cluster.data.applications.changes.saved_objects import SavedObjects, restore_objects, saved_form
from cluster.data.applications.contents import contents_of
from cluster.data.applications.objects import cleaned
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import mounted_claims
from cluster.data.deletions.volumes import rebind
from cluster.data.kinds import CLAIMS, STANDBY
from cluster.data.waiting import wait_until
from cluster.machinery.objects import Key, Object, key_of, labels_of, name_of
from cluster.machinery.status_errors import AlreadyExists
from federation.api.records.state import DeletedClaim
from federation.membership.retention.kept_volumes import kept_objects
from federation.membership.retention.unmerged import mark_unmerged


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
