"""Creates, renames and retains the claims of a move. Each step can be repeated, and deletes only incomplete copies."""

from cluster.api.resources import named
from cluster.backups.creation import create_objects
from cluster.backups.kinds import CLAIMS
from cluster.backups.objects import cleaned
from cluster.backups.waiting import wait_until
from cluster.machinery.objects import Object, annotations_of, name_of
from federation.membership.retention.marks import is_managed, is_retained, retain_patch, reuse_patch
from federation.migration.cutover.record import MoveRecord
from federation.migration.cutover.site import Site
from federation.migration.promote import Refused

INCOMPLETE = "federation.hanse.io/incomplete-copy"
"""Annotation: the move that found the claim empty and writes to it. It is removed before a workload starts."""
_VOLUMES = named("persistentvolumes")


def has_volume(claim: Object) -> bool:
    return bool(claim["spec"].get("volumeName"))


async def _moved(site: Site, record: MoveRecord) -> list[Object]:
    return [claim for name, claim in (await site.claims()).items() if name in record.claims.moved]


async def set_stale_claims_aside(target: Site, record: MoveRecord, seconds: float) -> None:
    """Free the names of retained claims, by binding their volumes to new retained claims."""
    for claim in await _moved(target, record):
        if name_of(claim) in record.claims.stale and is_retained(claim):
            if has_volume(claim):
                await _rebind(target, claim, f"{name_of(claim)[:230].rstrip('.')}-before-{record.id}", seconds)
            await target.delete(claim)
            await target.wait_until_gone(claim, seconds)


async def _rebind(site: Site, claim: Object, name: str, seconds: float) -> None:
    """The volume always refers to a claim that exists, so it is never reclaimed."""
    volume = claim["spec"]["volumeName"]
    wanted = cleaned(claim, site.namespace)
    wanted["metadata"] = {"name": name, "namespace": site.namespace}
    wanted["spec"]["volumeName"] = volume
    renamed = await site.find(wanted)
    stored = await site.find({"apiVersion": "v1", "kind": _VOLUMES.kind, "metadata": {"name": volume}})
    holder = ((stored or {}).get("spec", {}).get("claimRef") or {}).get("uid")
    if renamed is None and holder != claim["metadata"]["uid"]:
        return  # it has lost its volume
    renamed = renamed or await site.client.create(CLAIMS, wanted)
    reference = {field: renamed["metadata"][field] for field in ("name", "uid", "resourceVersion")}
    await site.client.patch(_VOLUMES, volume, {"spec": {"claimRef": reference}})
    # This change also makes the volume controller look at the pending claim again.
    await _retain(site, renamed, f"it has the data of {name_of(claim)} from before a move to this cluster")

    async def obstacle() -> str:
        phase = ((await site.find(renamed) or {}).get("status") or {}).get("phase")
        return "" if phase == "Bound" else f"claim {name} is not bound in {site.name}"

    await wait_until(obstacle, seconds)


async def create_claims(source: Site, target: Site, record: MoveRecord) -> None:
    """The new claims are marked as retained, so that the federation reuses them for its templates."""
    await create_objects(target.client, await _moved(source, record), target.namespace, record.request.storage_classes)
    for claim in await _moved(target, record):
        if name_of(claim) not in record.claims.existing and not is_managed(claim):
            await target.patch(claim, retain_patch(claim, f"a move from {source.name} has not finished"))


async def mark_incomplete(target: Site, record: MoveRecord, *, incomplete: bool) -> None:
    for claim in await _moved(target, record):
        if name_of(claim) in record.claims.copied:
            await target.patch(claim, {"metadata": {"annotations": {INCOMPLETE: record.id if incomplete else None}}})


async def require_incomplete(target: Site, record: MoveRecord) -> None:
    """Protect the target's data from an outdated record, such as one from a backup of the federation."""
    claims = await target.claims()
    for name in record.claims.copied:
        if annotations_of(claims.get(name, {})).get(INCOMPLETE) != record.id:
            raise Refused(f"claim {name} in {target.name} is no longer the copy that this move began")


async def use_claims(site: Site, record: MoveRecord) -> None:
    for claim in filter(is_retained, await _moved(site, record)):
        await site.patch(claim, reuse_patch(claim))


async def retain_claims(source: Site, record: MoveRecord) -> None:
    for claim in await _moved(source, record):
        await _retain(source, claim, f"it was moved to {record.request.target}")


async def discard_copies(target: Site, record: MoveRecord, seconds: float) -> None:
    """Delete the incomplete copies, and retain the claims that a workload may have used."""
    if record.templates.schedules:
        return  # a failover may be restoring a backup to them, and always does so before it starts a workload
    for claim in await _moved(target, record):
        is_new = name_of(claim) not in record.claims.existing
        is_incomplete = annotations_of(claim).get(INCOMPLETE) == record.id
        if (is_incomplete and (is_new or is_managed(claim))) or (is_new and not has_volume(claim)):
            await target.delete(claim)
            await target.wait_until_gone(claim, seconds)
        elif is_incomplete or record.has_handed_over:
            await _retain(target, claim, f"a move from {record.request.source} was rolled back")


async def _retain(site: Site, claim: Object, reason: str) -> None:
    if not is_managed(claim):
        patch = retain_patch(claim, reason)
        await site.patch(claim, {"metadata": {**patch["metadata"], "ownerReferences": None}})
