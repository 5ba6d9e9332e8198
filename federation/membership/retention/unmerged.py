"""Marks the claims that have writes that their application lacks. Only a deletion by name may destroy them."""

import contextlib
import re

from cluster.api.storage.replicas import LACKED_BY_REPLICA
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import utc_now
from cluster.data.applications.contents import ClaimSet, is_retained
from cluster.data.applications.selection import list_all
from cluster.data.backups.history.lines import last_reported
from cluster.data.kinds import CLAIMS, RETAINED_REASON, SCHEDULES
from cluster.machinery.objects import Object, annotations_of, key_of, name_of
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import format_time

UNMERGED = "federation.hanse.io/unmerged-writes"
"""Annotation with the message of the condition. Unlike the status, it survives when the claim is set aside."""
CONDITION = "UnmergedWrites"


def why_unmerged(claim: Object) -> str:
    """Return the claim's mark. A member's own reason counts as one, because the federation may not have seen it yet."""
    annotations = annotations_of(claim)
    reason = annotations.get(RETAINED_REASON, "") if is_retained(claim) else ""
    return annotations.get(UNMERGED) or (reason if reason.endswith(LACKED_BY_REPLICA) else "")


def is_unmerged(claim: Object) -> bool:
    return UNMERGED in annotations_of(claim) or bool(why_unmerged(claim))


def is_unmerged_for(claim: Object, schedule: str) -> bool:
    return annotations_of(claim).get(UNMERGED, "").endswith(f" BackupSchedule {schedule} lacks")


def unmerged_since(claim: Object) -> str:
    """Return the time in a claim's mark, if it has one."""
    time = re.search(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", why_unmerged(claim))
    return time[0] if time else ""


async def mark_unmerged(member: ApiClient, claim: Object, schedule: str, since: str = "") -> None:
    """Mark the claim, unless it has a mark. Raises ApiError."""
    since = unmerged_since(claim) or since
    writes = f"writes after {since}" if since else "writes"
    message = f"it may have {writes} that the application of BackupSchedule {schedule} lacks"
    await _mark(member, claim, annotations_of(claim).get(UNMERGED) or message)


async def mark_claims_of(member: ApiClient, namespace: str, schedule: str, since: str) -> None:
    """Mark the claims that the member's own BackupSchedule names or has backed up. Raises ApiError."""
    if (live := await get_or_none(member, SCHEDULES, schedule, namespace)) is None:
        return
    named, saved = ClaimSet.of(live["spec"]), last_reported(live.get("status") or {}).get("claims") or ()
    for claim in await list_all(member, CLAIMS, namespace):
        has_files = claim["spec"].get("volumeName") and not claim["metadata"].get("deletionTimestamp")
        if has_files and (name_of(claim) in named or name_of(claim) in saved):
            await mark_unmerged(member, claim, schedule, since)


async def unmark(member: ApiClient, claim: Object) -> None:
    await _mark(member, claim, None)


async def _mark(member: ApiClient, claim: Object, message: str | None) -> None:
    (namespace, name), uid = key_of(claim), claim["metadata"]["uid"]
    before = (claim.get("status") or {}).get("conditions") or []
    conditions = [condition for condition in before if condition["type"] != CONDITION]
    with contextlib.suppress(NotFound):
        if annotations_of(claim).get(UNMERGED) != message:
            patch = {"metadata": {"uid": uid, "annotations": {UNMERGED: message}}}
            await member.patch(CLAIMS, name, patch, namespace=namespace)
        if (conditions == before) == bool(message):
            added = {
                "type": CONDITION,
                "status": "True",
                "message": message,
                "lastTransitionTime": format_time(utc_now()),
            }
            status = {
                "metadata": {"uid": uid},
                "status": {"conditions": [*conditions, added] if message else conditions},
            }
            await member.patch(CLAIMS, name, status, namespace=namespace, subresource="status")
