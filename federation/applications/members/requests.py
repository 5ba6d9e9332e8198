"""Works with an application's claims, Pods and repository in a member. Every function raises ApiError."""

import asyncio
import contextlib
from collections.abc import Collection, Sequence

from cluster.client.rest import ApiClient
from cluster.data.applications.contents import contents_of
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS, RESTORES, RESTORING
from cluster.machinery.objects import Object, annotations_of, name_of
from cluster.machinery.status_errors import ApiError, NotFound
from federation.api.records.reported import as_message, restore_report
from federation.applications.decisions.situation import Inspection
from federation.placement.rendering.render import hash_of
from federation.placement.volumes.patterns import matches

POLL_SECONDS, DELETE_TIMEOUT = 0.5, 3.0


async def inspect_repository(
    member: ApiClient,
    schedule: Object,
    purpose: str,
    *,
    backup: str = "",
    origin: str = "",
    skip: Sequence[str] = (),
    without_claims: bool = False,
) -> Inspection:
    """Let the member choose a backup without restoring it. `schedule` is rendered. Each purpose has its own object."""
    namespace = schedule["metadata"]["namespace"]
    spec = {field: schedule["spec"][field] for field in ("repository", "image") if field in schedule["spec"]}
    spec |= {"schedule": name_of(schedule), "dryRun": True} | ({"backup": backup} if backup else {})
    spec |= ({"origin": origin} if origin else {}) | ({"skipBackups": list(skip)} if skip else {})
    spec |= {"withoutClaims": True} if without_claims else {}
    metadata = {
        "name": f"check-{hash_of({'schedule': name_of(schedule), 'purpose': purpose})[:12]}",
        "namespace": namespace,
    }
    wanted = {"apiVersion": RESTORES.api_version, "kind": RESTORES.kind, "metadata": metadata, "spec": spec}

    async def delete() -> None:
        with contextlib.suppress(NotFound):
            await member.delete(RESTORES, metadata["name"], namespace=namespace)

    await delete()
    try:
        # A member whose version is not known yet may not know dryRun. It would drop the field, and restore.
        live = await member.create(RESTORES, wanted, params={"fieldValidation": "Strict"})
        while (status := live.get("status") or {}).get("phase") not in ("Completed", "Failed"):
            await asyncio.sleep(POLL_SECONDS)
            live = await member.get(RESTORES, metadata["name"], namespace=namespace)
    finally:  # the member would repeat a failed one forever
        with contextlib.suppress(ApiError, TimeoutError):  # the next inspection deletes it
            async with asyncio.timeout(DELETE_TIMEOUT):
                await delete()
    report, fault = restore_report({**status, "origin": ""})
    is_answer = report.phase == "Completed" or report.reason == "NoBackup"
    # A restored copy of the backup lacks what was written to the original afterwards.
    claims = {name_of(claim): contents_of(claim).id for claim in await list_all(member, CLAIMS, namespace)}
    present = {name: claims.get(name) for name in status.get("presentClaims") or ()}
    is_present = report.backup is not None and bool(present) and present == report.backup.contents
    error = "" if is_answer else fault or as_message(status.get("message") or report.reason)
    return Inspection(error=error, backup=report.backup, line=report.current_line, is_present=is_present)


async def accept_partial_restores(member: ApiClient, namespace: str, patterns: Collection[str]) -> None:
    """Remove the mark of an unfinished restore from the matching claims, because it prevents their backups."""
    for claim in await list_all(member, CLAIMS, namespace):
        if matches(name_of(claim), patterns) and RESTORING in annotations_of(claim):
            patch = {"metadata": {"uid": claim["metadata"]["uid"], "annotations": {RESTORING: None}}}
            await member.patch(CLAIMS, name_of(claim), patch, namespace=namespace)
