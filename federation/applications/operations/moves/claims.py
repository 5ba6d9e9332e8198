"""Creates, renames and retains the claims of a move. Each step can be repeated, and deletes only incomplete copies."""

from cluster.data.applications.changes.claims import record_copy, set_aside
from cluster.data.applications.changes.creation import create_objects
from cluster.data.applications.changes.provided_volumes import require_new_volumes
from cluster.machinery.objects import Object, annotations_of, name_of
from federation.applications.members.site import Site
from federation.applications.operations.moves.record import MoveRecord
from federation.membership.retention.marks import detach_patch, is_managed, is_retained, retain_patch, reuse_patch
from federation.migration.promote import Refused

INCOMPLETE = "federation.hanse.io/incomplete-copy"
"""Annotation: the move that found the claim empty and writes to it. It is removed before a workload starts."""
UNFINISHED = "federation.hanse.io/unfinished-move"
"""Annotation of the copied claims in both clusters, from the handover until the move's last action."""


def has_volume(claim: Object) -> bool:
    return bool(claim["spec"].get("volumeName"))


async def _moved(site: Site, record: MoveRecord) -> list[Object]:
    return [claim for name, claim in (await site.claims()).items() if name in record.claims.moved]


async def set_stale_claims_aside(target: Site, record: MoveRecord, seconds: float) -> None:
    """Free the names of earlier claims, by binding their volumes to new retained claims."""
    for claim in (await target.claims()).values():
        is_in_standby = bool(record.templates.schedules) and not is_managed(claim)
        if name_of(claim) in record.claims.stale and (is_retained(claim) or is_in_standby):
            name = f"{name_of(claim)[:230].rstrip('.')}-before-{record.id}"
            why = f"it has the data of {name_of(claim)} from before a move to this cluster"
            await set_aside(target.client, claim, why, seconds, name)


async def create_claims(source: Site, target: Site, record: MoveRecord) -> None:
    """Create the target's claims. They are marked as retained, so that the federation reuses them for templates."""
    claims, storage_classes = await _moved(source, record), record.request.storage_classes
    await require_new_volumes(
        target.client, claims, target.namespace, storage_classes, may_bind=record.request.privileged
    )
    await create_objects(target.client, claims, target.namespace, storage_classes)
    for claim in await _moved(target, record):
        if name_of(claim) not in record.claims.existing and not is_managed(claim):
            await target.patch(claim, retain_patch(claim, f"a move from {source.name} has not finished"))


async def mark(site: Site, record: MoveRecord, annotation: str, *, present: bool) -> None:
    for claim in await _moved(site, record):
        if name_of(claim) in record.claims.copied and (annotations_of(claim).get(annotation) == record.id) != present:
            await site.patch(claim, {"metadata": {"annotations": {annotation: record.id if present else None}}})


async def is_unfinished(site: Site, record: MoveRecord) -> bool:
    return any(annotations_of(claim).get(UNFINISHED) == record.id for claim in await _moved(site, record))


async def record_copies(source: Site, target: Site, record: MoveRecord) -> None:
    """Make the contents of each copied claim in the target a descendant of those in the source."""
    originals, copies = await source.claims(), await target.claims()
    for name in record.claims.copied:
        if name not in originals or name not in copies:
            raise Refused(f"claim {name} was deleted during the move")
        await record_copy(target.client, copies[name], originals[name])


async def require_copies(target: Site, record: MoveRecord) -> None:
    """Raise Refused if a copied claim was deleted. A StatefulSet creates it again, empty, and nothing may use that."""
    copies = await target.claims()
    for name in record.claims.copied:
        is_present = name in copies and not copies[name]["metadata"].get("deletionTimestamp")
        if not is_present or annotations_of(copies[name]).get(UNFINISHED) != record.id:
            raise Refused(
                f"claim {name} in {target.name} was deleted during the move. "
                f"Roll back with --leave-data to continue with the files in {record.request.source}"
            )


async def require_incomplete(target: Site, record: MoveRecord) -> None:
    """Protect the target's data from an outdated record, such as one from a backup of the federation."""
    claims = await target.claims()
    for name in record.claims.copied:
        if annotations_of(claims.get(name, {})).get(INCOMPLETE) != record.id:
            raise Refused(f"claim {name} in {target.name} is no longer the copy that this move began")


async def require_same_source(source: Site, record: MoveRecord) -> None:
    """Raise Refused if a claim was created again, because it is then empty or has other data."""
    claims = await source.claims()
    for name, uid in record.claims.uids.items():
        if name not in claims or claims[name]["metadata"]["uid"] != uid:
            raise Refused(f"claim {name} in {source.name} is no longer the one that this move began with")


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
        await site.patch(claim, detach_patch(claim, reason, []))
