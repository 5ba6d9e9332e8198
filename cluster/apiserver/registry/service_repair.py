"""
Releases cluster IPs and node ports that leaked because a server crashed before it stored the Service.

An allocation is released if it is unused in two consecutive rounds. Creating a Service takes far less than one round.
"""

import asyncio
import logging

from cluster.api import resources
from cluster.apiserver.registry.allocation import IP_ADDRESSES, NODE_PORTS_PREFIX, Allocator
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.registry.services import held_ports
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.store.backend import StoreError
from cluster.store.cacher import Cacher
from cluster.store.object_store import ObjectStore

log = logging.getLogger(__name__)

INTERVAL = 180.0


def orphans(services: list[Object], addresses: set[str], ports: set[str]) -> tuple[set[str], set[str]]:
    """Return the allocated addresses and ports that no Service uses."""
    specs = [service.get("spec") or {} for service in services]
    used_addresses = {address for spec in specs for address in [spec.get("clusterIP"), *(spec.get("clusterIPs") or [])]}
    used_ports = {str(port) for spec in specs for port in held_ports(spec)}
    return addresses - used_addresses, ports - used_ports


async def run(registry: Registry, store: ObjectStore, cache: Cacher, allocator: Allocator) -> None:
    """Release leaked allocations until cancelled."""
    suspected: tuple[set[str], set[str]] = set(), set()
    while True:
        await asyncio.sleep(INTERVAL)
        try:
            # Read the allocations first, so that the Services read afterwards include their owners.
            ports = set(await store.names(NODE_PORTS_PREFIX))
            await cache.catch_up()
            taken = {
                address["metadata"]["name"]
                for address in registry.list(IP_ADDRESSES)
                if ((address.get("spec") or {}).get("parentRef") or {}).get("resource") == "services"
            }
            orphaned = orphans(list(registry.list(resources.SERVICES)), taken, ports)
            for address in orphaned[0] & suspected[0]:
                log.warning("releasing cluster IP %s, which no Service uses", address)
                await allocator.free_address(address)
            for port in orphaned[1] & suspected[1]:
                log.warning("releasing node port %s, which no Service uses", port)
                await allocator.free_port(int(port))
            suspected = orphaned
        except (ApiError, StoreError) as error:
            log.warning("cannot check for leaked cluster IPs and node ports: %s", error)
