"""Runs the VolumeRestore that a BackupSchedule's Placement asks of a member. Every method raises ApiError."""

import contextlib
from collections.abc import Collection

import msgspec

from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all, list_if_served
from cluster.data.backups.restore import was_set_aside_by
from cluster.data.kinds import CLAIMS, RESTORES
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.machinery.status_errors import NotFound
from federation.api.records.state import Restore, RestoreReport
from federation.api.refs import Ref
from federation.membership.retention.marks import retain_patch
from federation.membership.retention.unmerged import UNMERGED, mark_unmerged
from federation.placement.rendering.render import hash_of
from federation.placement.volumes.patterns import as_fields, missing_claims

FAILOVER = "federation.hanse.io/failover"
"""Label of the VolumeRestores that the federation created."""
POLL_SECONDS = 1.0


class MemberRestores:
    def __init__(self, member: ApiClient) -> None:
        self._member = member

    async def run(self, ref: Ref, schedule: Object, restore: Restore, *, any_origin: bool) -> tuple[RestoreReport, str]:
        """Start the restore unless it exists, and return its report and message. `schedule` is rendered."""
        wanted = _volume_restore(schedule, restore, any_origin=any_origin)
        existing = {name_of(obj): obj for obj in await self._list(ref)}
        for name in existing.keys() - {name_of(wanted)}:
            await self._delete(ref, existing[name])
        live = existing.get(name_of(wanted)) or await self._member.create(RESTORES, wanted)
        status = live.get("status") or {}
        if status.get("setAside"):
            await self._mark_set_aside(ref, live)
        report = msgspec.convert({**status, "origin": restore.origin}, RestoreReport)
        return report, f"VolumeRestore {name_of(live)}: {status.get('message') or report.phase or 'Pending'}"

    async def missing_claim(self, ref: Ref, patterns: Collection[str]) -> str:
        """Name a claim that the object needs, and that its creation would replace with an empty one."""
        if not patterns:
            return ""
        listed = (await self._member.list(CLAIMS, namespace=ref.namespace, metadata_only=True)).get("items") or ()
        names = [name_of(claim) for claim in listed if not claim["metadata"].get("deletionTimestamp")]
        return next(iter(missing_claims(patterns, names)), "")

    async def end(self, ref: Ref, *, is_abandoned: bool) -> None:
        """Delete the schedule's restores. The claims of an abandoned one are marked as retained."""
        for restore in await self._list(ref):
            restored = ((restore.get("status") or {}).get("backup") or {}).get("claims") or ()
            for name in restored if is_abandoned else ():
                with contextlib.suppress(NotFound):
                    claim = await self._member.get(CLAIMS, name, namespace=ref.namespace)
                    patch = retain_patch(claim, "it was restored for a failover that did not take place")
                    await self._member.patch(CLAIMS, name, patch, namespace=ref.namespace)
            await self._delete(ref, restore)

    async def _list(self, ref: Ref) -> list[Object]:
        restores = await _list_restores(self._member, ref.namespace)
        return [restore for restore in restores if restore["spec"].get("schedule") == ref.name]

    async def _mark_set_aside(self, ref: Ref, restore: Object) -> None:
        if UNMERGED in annotations_of(restore):
            for claim in await list_all(self._member, CLAIMS, ref.namespace):
                if was_set_aside_by(claim, restore["metadata"]["uid"]):
                    await mark_unmerged(self._member, claim, ref.name)

    async def _delete(self, ref: Ref, restore: Object) -> None:
        await self._mark_set_aside(ref, restore)
        with contextlib.suppress(NotFound):
            await self._member.delete(RESTORES, name_of(restore), namespace=ref.namespace)


async def unmerged_restores(member: ApiClient, namespace: str) -> list[str]:
    """Return the UIDs of the restores that set aside claims with unmerged writes, which may not be marked yet."""
    restores = await _list_restores(member, namespace)
    return [restore["metadata"]["uid"] for restore in restores if UNMERGED in annotations_of(restore)]


async def _list_restores(member: ApiClient, namespace: str) -> list[Object]:
    return await list_if_served(member, RESTORES, namespace=namespace, selector=FAILOVER)


def _volume_restore(schedule: Object, restore: Restore, *, any_origin: bool) -> Object:
    """Its spec is immutable, so the name changes with the spec and with each attempt."""
    shared = ("repository", "image", "secrets", "savedObjects")
    spec = {field: schedule["spec"][field] for field in shared if field in schedule["spec"]}
    spec |= {"schedule": name_of(schedule), "existingData": "SetAside", **as_fields(restore.claims)}
    origin = "" if restore.backup or any_origin else schedule["spec"]["origin"]
    choice = {
        "backup": restore.backup,
        "origin": origin,
        "minSequence": restore.min_sequence,
        "skipBackups": list(restore.skip),
        "withoutClaims": restore.without_claims,
    }
    spec |= {field: value for field, value in choice.items() if value}
    name = f"failover-{hash_of({'attempt': restore.origin, 'spec': spec})[:12]}"
    # These are not in the name, so that an upgrade does not repeat a running restore.
    spec |= {"defaultAccount": True, "acceptInconsistent": True}
    metadata = {"name": name, "namespace": schedule["metadata"]["namespace"], "labels": {FAILOVER: "true"}}
    if restore.unmerged:  # a federation that has lost its record of the restore still marks what it has set aside
        metadata["annotations"] = {UNMERGED: "true"}
    return {"apiVersion": RESTORES.api_version, "kind": RESTORES.kind, "metadata": metadata, "spec": spec}
