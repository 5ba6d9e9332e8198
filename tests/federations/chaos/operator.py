"""Simulates the operator, who confirms deletions that the mass-deletion guard blocks."""

from cluster.machinery.objects import Object
from federation.api.resources import CLUSTERS
from federation.controllers.member_sync.deletion_brake import CONFIRM, DELETIONS_WAIT, HELD
from tests.federations.world import World


async def confirm_deletions(federation: World) -> int:
    """
    Confirm blocked deletions and return the number of clusters. Policies that change every second exceed the guard.

    A stale-store quarantine is not confirmed, because in these tests it indicates a bug. Raises ApiError.
    """
    message = 0
    for cluster in (await federation.api.list(CLUSTERS))["items"]:
        metadata = cluster["metadata"]
        if _waits(cluster) and not (metadata.get("annotations") or {}).get(CONFIRM):
            yes = {"metadata": {"annotations": {CONFIRM: "yes"}}}
            await federation.api.patch(CLUSTERS, metadata["name"], yes, patch_type="merge")
            message += 1
    return message


def _waits(cluster: Object) -> bool:
    conditions = (cluster.get("status") or {}).get("conditions") or ()
    return any(one["type"] == DELETIONS_WAIT and one["reason"] == HELD for one in conditions)
