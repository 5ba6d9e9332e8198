"""Runs the VolumeRestore that a BackupSchedule's Placement asks of a member. Every method raises ApiError."""

import contextlib

import msgspec

from cluster.backups.kinds import CLAIMS, RESTORES
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import NotFound
from federation.api.refs import Ref
from federation.membership.retention.marks import retain_patch
from federation.placement.data.state import Restore, RestoreReport
from federation.placement.rendering.render import hash_of

FAILOVER = "federation.hanse.io/failover"
"""Label of the VolumeRestores that the federation created."""
POLL_SECONDS = 1.0


class MemberRestores:
    def __init__(self, member: ApiClient) -> None:
        self._member = member

    async def run(self, ref: Ref, schedule: Object, restore: Restore) -> tuple[RestoreReport, str]:
        """Start the restore unless it exists, and return its report and message. `schedule` is rendered."""
        wanted = _volume_restore(schedule, restore)
        existing = {name_of(obj): obj for obj in await self._list(ref)}
        for name in existing.keys() - {name_of(wanted)}:
            await self._delete(ref, name)
        live = existing.get(name_of(wanted)) or await self._member.create(RESTORES, wanted)
        status = live.get("status") or {}
        report = msgspec.convert({**status, "origin": restore.origin}, RestoreReport)
        return report, f"VolumeRestore {name_of(live)}: {status.get('message') or report.phase or 'Pending'}"

    async def end(self, ref: Ref, *, is_abandoned: bool) -> None:
        """Delete the schedule's restores. The claims of an abandoned one are marked as retained."""
        for restore in await self._list(ref):
            restored = ((restore.get("status") or {}).get("backup") or {}).get("claims") or ()
            for name in restored if is_abandoned else ():
                with contextlib.suppress(NotFound):
                    claim = await self._member.get(CLAIMS, name, namespace=ref.namespace)
                    patch = retain_patch(claim, "it was restored for a failover that did not take place")
                    await self._member.patch(CLAIMS, name, patch, namespace=ref.namespace)
            await self._delete(ref, name_of(restore))

    async def _list(self, ref: Ref) -> list[Object]:
        try:
            listed = await self._member.list(RESTORES, namespace=ref.namespace, label_selector=FAILOVER)
        except NotFound:
            return []  # the member does not serve the kind
        return [restore for restore in listed.get("items") or () if restore["spec"].get("schedule") == ref.name]

    async def _delete(self, ref: Ref, name: str) -> None:
        with contextlib.suppress(NotFound):
            await self._member.delete(RESTORES, name, namespace=ref.namespace)


def _volume_restore(schedule: Object, restore: Restore) -> Object:
    """Its spec is immutable, so the name changes with the spec and with each attempt."""
    spec = {field: schedule["spec"][field] for field in ("repository", "image") if field in schedule["spec"]}
    spec |= {"schedule": name_of(schedule), "existingData": "BackUp"}
    spec |= {"backup": restore.backup} if restore.backup else {"origin": schedule["spec"]["origin"]}
    name = f"failover-{hash_of({'attempt': restore.origin, 'spec': spec})[:12]}"
    metadata = {"name": name, "namespace": schedule["metadata"]["namespace"], "labels": {FAILOVER: "true"}}
    return {"apiVersion": RESTORES.api_version, "kind": RESTORES.kind, "metadata": metadata, "spec": spec}
