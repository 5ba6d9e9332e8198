"""Reads the addresses of members and of a bucket, which show what would be lost together."""

import asyncio
import contextlib
import socket
from collections.abc import Iterable, Iterator
from dataclasses import replace
from ipaddress import ip_address
from urllib.parse import urlsplit

from cluster.api.resources import NODES, SERVICES
from cluster.client.host_lookup import NameLookup
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import ApiError
from federation.applications.decisions.findings import Finding, Installation
from federation.applications.decisions.shared_fate import SiteAddresses, bucket_risks, federation_risks
from federation.dns.addresses import is_address
from federation.dns.public_addresses import is_private, public_addresses
from federation.membership.member_clients import servers_of

_SECONDS = 3


async def read_shared_fate(
    installation: Installation,
    cluster: Object,
    member: ApiClient | None,
    standbys: Iterable[ApiClient],
    repository: str,
) -> list[Finding]:
    """Return what a failover needs, and would be lost with the cluster. Raises ApiError."""
    nodes, services = (await list_all(member, NODES), await list_all(member, SERVICES)) if member else ([], [])
    urls = servers_of(cluster["spec"]) if "serverAddressByClientCIDRs" in cluster["spec"] else ()  # none in pull mode
    servers = await _resolved(urlsplit(url).hostname or "" for url in urls)
    machines = {*servers, *_node_addresses(nodes)}
    others = [node for nodes in await asyncio.gather(*map(_standby_nodes, standbys)) for node in nodes]
    site = SiteAddresses(
        name=name_of(cluster),
        machines=machines,
        served={*await _resolved(public_addresses(cluster)), *_remote(_service_addresses(services))},
        of_standbys=set(_node_addresses(others)),
        is_reached_privately=any(map(is_private, servers)),
        has_this_machine=installation.is_local and any(map(_is_own_address, machines)),
    )
    endpoint = urlsplit(repository.removeprefix("s3:")).hostname or ""
    hosts = {name: await _resolved(addresses) for name, addresses in installation.hosts.items()}
    return [
        *federation_risks(replace(installation, hosts=hosts), site),
        *bucket_risks(endpoint, await _resolved([endpoint]), site),
    ]


async def _standby_nodes(standby: ApiClient) -> list[Object]:
    """Return none if the standby does not answer. Its own check reports that."""
    with contextlib.suppress(ApiError, TimeoutError):
        async with asyncio.timeout(_SECONDS):
            return await list_all(standby, NODES)
    return []


def _node_addresses(nodes: Iterable[Object]) -> Iterator[str]:
    return _remote(entry["address"] for node in nodes for entry in (node.get("status") or {}).get("addresses") or ())


def _service_addresses(services: Iterable[Object]) -> Iterator[str]:
    for service in services:
        balanced = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
        yield from (*(service["spec"].get("externalIPs") or ()), *(entry.get("ip") or "" for entry in balanced))


def _remote(texts: Iterable[str]) -> Iterator[str]:
    """Yield the IP addresses, except those of loopback, which may be a tunnel to any machine."""
    return (str(ip_address(text)) for text in texts if is_address(text) and not ip_address(text).is_loopback)


def _is_own_address(address: str) -> bool:
    """Return whether the route to the address begins at that address. Connecting a UDP socket sends nothing."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as route:
        route.connect((address, 9))
        return bool(route.getsockname()[0] == address)
    return False


async def _resolved(hosts: Iterable[str]) -> set[str]:
    """Return the addresses of these hosts. A name that this machine cannot resolve has none."""
    found = []
    for host in filter(None, hosts):
        if is_address(host):
            found.append(host)
            continue
        with contextlib.suppress(OSError):  # includes the timeout
            async with asyncio.timeout(_SECONDS):
                found += [entry["host"] for entry in await NameLookup().resolve(host, family=socket.AF_UNSPEC)]
    return set(_remote(found))
