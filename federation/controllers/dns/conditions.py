"""Writes the status of DNSRecordSets."""

from collections.abc import Mapping, Sequence

from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Object, key_of
from cluster.machinery.timestamps import format_time
from federation.api.resources import DNS_RECORD_SETS
from federation.dns.cluster_problems import FIELD, ClusterProblem, problems_in

MAX_MESSAGE = 4000


async def set_conditions(
    client: ApiClient,
    stored: Object,
    wanted: Mapping[str, tuple[str, str, str] | None],
    problems: Sequence[ClusterProblem] | None = None,
) -> None:
    """
    Set conditions to a status, reason and message, or remove them. Raises Conflict if `stored` is outdated.

    `problems` replace those in the status, in the same write.
    """
    before = {condition["type"]: condition for condition in (stored.get("status") or {}).get("conditions") or ()}
    after = dict(before)
    for kind, values in wanted.items():
        if values is None:
            after.pop(kind, None)
            continue
        (value, reason, message), present = values, before.get(kind, {})
        since = present.get("lastTransitionTime") if present.get("status") == value else None
        after[kind] = {
            "type": kind,
            "status": value,
            "reason": reason,
            "message": message[:MAX_MESSAGE],
            "lastTransitionTime": since or format_time(utc_now()),
        }
    status: Object = {} if after == before else {"conditions": list(after.values())}
    if problems is not None and list(problems) != problems_in(stored):
        status[FIELD] = [problem._asdict() for problem in problems] or None
    if status:
        key, version = key_of(stored), {"resourceVersion": stored["metadata"]["resourceVersion"]}
        change = {"metadata": version, "status": status}
        await client.patch(DNS_RECORD_SETS, key.name, change, namespace=key.namespace, subresource="status")
