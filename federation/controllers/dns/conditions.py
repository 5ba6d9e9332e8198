"""Writes the conditions of DNSRecordSets."""

from collections.abc import Mapping

from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Object, key_of
from cluster.machinery.timestamps import format_time
from federation.api.resources import DNS_RECORD_SETS

MAX_MESSAGE = 4000


async def set_conditions(client: ApiClient, stored: Object, wanted: Mapping[str, tuple[str, str, str] | None]) -> None:
    """Set conditions to a status, reason and message, or remove them. Raises Conflict if `stored` is outdated."""
    before = {condition["type"]: condition for condition in (stored.get("status") or {}).get("conditions") or ()}
    after = dict(before)
    for kind, values in wanted.items():
        if values is None:
            after.pop(kind, None)
            continue
        (status, reason, message), present = values, before.get(kind, {})
        since = present.get("lastTransitionTime") if present.get("status") == status else None
        after[kind] = {
            "type": kind,
            "status": status,
            "reason": reason,
            "message": message[:MAX_MESSAGE],
            "lastTransitionTime": since or format_time(utc_now()),
        }
    if after != before:
        key, version = key_of(stored), {"resourceVersion": stored["metadata"]["resourceVersion"]}
        change = {"metadata": version, "status": {"conditions": list(after.values())}}
        await client.patch(DNS_RECORD_SETS, key.name, change, namespace=key.namespace, subresource="status")
