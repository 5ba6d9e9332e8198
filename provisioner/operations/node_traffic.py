"""Move load balancer traffic away from a node before its machine is deleted."""

import asyncio

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import annotations_of
from cluster.maintenance.cordons import LEAVING
from provisioner.polling import still_pending

EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"
HANDOVER_TIMEOUT = 15.0  # seconds for another node to take over a Service's address
DEREGISTRATION_DELAY = 30.0  # seconds for a cloud load balancer to stop opening connections to a removed target
_WHILE_LEAVING = "leaving"


async def take_out_of_service(client: ApiClient, name: str) -> None:
    """Cordon a node and exclude it from cloud load balancers, which also use cordoned nodes."""
    node = await client.get(resources.NODES, name)
    if node["spec"].get("providerID") and EXCLUDED not in (node["metadata"].get("labels") or {}):
        await client.patch(resources.NODES, name, {"metadata": {"labels": {EXCLUDED: _WHILE_LEAVING}}})
    await _mark(client, name, is_leaving=True)


async def is_out_of_service(client: ApiClient, name: str) -> bool:
    if (node := await get_or_none(client, resources.NODES, name)) is None:
        return True
    is_excluded = not node["spec"].get("providerID") or EXCLUDED in (node["metadata"].get("labels") or {})
    return is_excluded and LEAVING in annotations_of(node) and bool(node["spec"].get("unschedulable"))


async def return_to_service(client: ApiClient, name: str) -> None:
    """Undo `take_out_of_service`."""
    labels = (await client.get(resources.NODES, name))["metadata"].get("labels") or {}
    if labels.get(EXCLUDED) == _WHILE_LEAVING:
        await client.patch(resources.NODES, name, {"metadata": {"labels": {EXCLUDED: None}}})
    await _mark(client, name, is_leaving=False)


async def _mark(client: ApiClient, name: str, *, is_leaving: bool) -> None:
    metadata = {"annotations": {LEAVING: "true" if is_leaving else None}}
    await client.patch(resources.NODES, name, {"metadata": metadata, "spec": {"unschedulable": is_leaving or None}})


async def wait_for_traffic_to_move(client: ApiClient, name: str, *, in_cloud: bool) -> str:
    """Wait until no load balancer sends requests to the cordoned node. On timeout, return what it still serves."""

    async def held_addresses() -> str:
        leases = await client.list(resources.LEASES, namespace="kube-system", label_selector="hanse.io/balancer")
        return ", ".join(
            lease["metadata"]["name"].removeprefix("address-")
            for lease in leases["items"]
            if lease["metadata"]["name"].startswith("address-") and lease["spec"].get("holderIdentity") == name
        )

    if in_cloud:
        services = (await client.list(resources.SERVICES))["items"]
        if any(((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") for service in services):
            await asyncio.sleep(DEREGISTRATION_DELAY)
    return await still_pending(held_addresses, HANDOVER_TIMEOUT)
