"""Finds what a failover needs, and would be lost with the application: the federation's hosts, or the bucket."""

import asyncio
import contextlib
import socket
from collections.abc import Collection, Iterator, Mapping
from ipaddress import ip_address
from urllib.parse import urlsplit

from cluster.api.resources import NODES
from cluster.backups.selection import list_all
from cluster.client.host_lookup import NameLookup
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import ApiError
from federation.apiserver.views.view_request import CLUSTER_LABEL
from federation.membership.member_clients import servers_of

_SECONDS = 3
THIS_MACHINE = "this machine"


def single_host_warnings(hosts: Mapping[str, str]) -> list[str]:
    """`hosts` has the address of each dedicated host, and is empty for a federation on this machine. Pure."""
    if not hosts:
        return [
            f"The federation runs only on {THIS_MACHINE}, so nothing fails over while that is off or asleep. "
            "`federate init --move` moves it to hosts."
        ]
    if len(hosts) == 1:
        return [f"The federation has one host, {min(hosts)}, so nothing fails over while that is down."]
    return []


async def shared_fate_warnings(
    federation: ApiClient, hosts: Mapping[str, str], cluster: Object, repositories: Collection[str]
) -> list[str]:
    """Compare the addresses of the hosts and of the buckets with those of the member that has the data."""
    name, machines = name_of(cluster), await _machine_addresses(federation, cluster)
    if hosts:
        shared = sorted(host for host, address in hosts.items() if address in machines)
    else:
        shared = [THIS_MACHINE] * any(map(_is_own_address, machines))
    warnings = []
    if shared and 2 * len(shared) >= len(hosts):
        warnings.append(
            f"The federation would be lost with {name}, whose machines include {', '.join(shared)}. "
            "Nothing would then fail over by itself."
        )
    endpoints = sorted({urlsplit(url.removeprefix("s3:")).hostname or "" for url in repositories} - {""})
    return warnings + [
        f"The bucket at {endpoint} is on a machine of {name}, so the backups would be lost with it."
        for endpoint in endpoints
        if machines & await _resolved(endpoint)
    ]


async def _machine_addresses(federation: ApiClient, cluster: Object) -> set[str]:
    """Return the addresses of the member's API servers, and of its nodes if it responds."""
    addresses = {urlsplit(server).hostname or "" for server in servers_of(cluster["spec"])}
    with contextlib.suppress(ApiError, TimeoutError):
        async with asyncio.timeout(_SECONDS):
            nodes = await list_all(federation, NODES, selector=f"{CLUSTER_LABEL}={name_of(cluster)}")
        addresses |= {entry["address"] for node in nodes for entry in node.get("status", {}).get("addresses") or ()}
    return set(_remote_addresses(addresses))


def _remote_addresses(texts: Collection[str]) -> Iterator[str]:
    """Yield the IP addresses, except those of loopback, which may be a tunnel to any machine."""
    for text in texts:
        with contextlib.suppress(ValueError):
            if not ip_address(text).is_loopback:
                yield text


def _is_own_address(address: str) -> bool:
    """Return whether the route to the address begins at that address. Connecting a UDP socket sends nothing."""
    with contextlib.suppress(OSError), socket.socket(_family(address), socket.SOCK_DGRAM) as route:
        route.connect((address, 9))
        return bool(route.getsockname()[0] == address)
    return False


def _family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


async def _resolved(host: str) -> set[str]:
    """Return nothing for a name that this machine cannot resolve."""
    with contextlib.suppress(ValueError):
        return {str(ip_address(host))}
    with contextlib.suppress(OSError):  # includes the timeout
        async with asyncio.timeout(_SECONDS):
            return {entry["host"] for entry in await NameLookup().resolve(host, family=socket.AF_UNSPEC)}
    return set()
