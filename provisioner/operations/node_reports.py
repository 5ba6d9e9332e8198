"""Check whether kubelets are currently reporting to the API. A host can be unreachable over SSH and still serve."""

from collections.abc import Collection

from cluster.api import resources
from cluster.api.resources import NODE_LEASE_NAMESPACE
from cluster.client.rest import ApiClient
from cluster.machinery.objects import is_ready
from cluster.waiting import Wait

LEASE_TIMEOUT = 15.0  # seconds; kubelets renew their Lease every ten


async def still_reporting(client: ApiClient, names: Collection[str], max_wait: float = LEASE_TIMEOUT) -> set[str]:
    """
    Return the named Nodes that are Ready and renew their Lease during the wait. Raises ApiError.

    The Ready condition alone is not enough, because it remains true for 40 s after a host dies.
    """
    waiting = {node["metadata"]["name"] for node in (await client.list(resources.NODES))["items"] if is_ready(node)}
    waiting &= set(names)
    before = await _renewals(client) if waiting else {}
    reporting: set[str] = set()
    wait = Wait(max_wait, 0.5)
    while waiting and await wait.pause():
        now = await _renewals(client)
        reporting |= {name for name in waiting if now.get(name) != before.get(name)}
        waiting -= reporting
    return reporting


async def _renewals(client: ApiClient) -> dict[str, str]:
    leases = (await client.list(resources.LEASES, namespace=NODE_LEASE_NAMESPACE))["items"]
    return {lease["metadata"]["name"]: str((lease.get("spec") or {}).get("renewTime")) for lease in leases}
