"""
Decides which addresses and ports of a member the federation's hosts probe. Pure.

Tenants choose external IPs, and many load balancers copy an address or hostname from the Service into its status. So an
address is probed only if it is a Node's, or if an administrator has listed its network on the Cluster. Such a list also
limits the addresses that only a Node's own kubelet reports.
"""

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from typing import NamedTuple

from cluster.machinery.objects import Object
from cluster.net.destinations import may_contact

NETWORKS = "federation.hanse.io/probe-networks"
"""Cluster annotation: the comma-separated networks of its load balancers and external IPs."""
PROBES, APPLICATION_PROBES = "probes", "applicationProbes"
"""The fields of a DNSRecordSet with its health checks, and with the checks before a failover with data."""
MAX_PROBES = 1024
"""For one DNSRecordSet."""

_DOCUMENTATION = tuple(
    map(ip_network, ("192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24", "2001:db8::/32", "3fff::/20"))
)


class Probe(NamedTuple):
    """The check of one address. A policy has one without cluster, address and host."""

    protocol: str = "TCP"
    port: int = 0
    """In a policy, 0 selects the default port."""
    path: str = ""
    interval: int = 2
    timeout: int = 2
    failures: int = 3
    cluster: str = ""
    address: str = ""
    host: str = ""
    """The Host header and TLS server name."""


class Exposure(NamedTuple):
    """Where clients reach a Service, Ingress or HTTPRoute in one member."""

    ports: Mapping[int | str, int]
    """The TCP port that clients connect to, by the Service's port or by protocol. The first is the default."""
    nodes: frozenset[str] = frozenset()
    """The addresses of the Nodes, if the member opens these ports on them."""
    unconfirmed: frozenset[str] = frozenset()
    """Those of `nodes` for which no operator vouches."""
    federation_hosts: frozenset[str] = frozenset()


def probes_of(record_set: Object | None, field: str = PROBES) -> tuple[Probe, ...]:
    return tuple(Probe(**probe) for probe in (record_set["spec"].get(field) or () if record_set else ()))


def listed_networks(cluster: Object) -> str:
    return str((cluster["metadata"].get("annotations") or {}).get(NETWORKS) or "")


def plan_probes(
    wanted: Probe, addresses: Sequence[str], exposure: Exposure, networks: str
) -> tuple[list[Probe], list[str]]:
    """Return the probes of the addresses of `wanted.cluster`, and the reasons for those that get none."""
    port = _port(wanted, exposure.ports)
    if port is None:
        which = f"TCP port {wanted.port}" if wanted.port else "a TCP port"
        return [], [f"{wanted.cluster} is not probed: the application does not have {which}"]
    probes, reasons = [], []
    try:
        listed = [ip_network(cidr) for cidr in networks.replace(",", " ").split()]
    except ValueError as error:
        listed = []
        reasons.append(f"the annotation {NETWORKS} of Cluster {wanted.cluster} is invalid: {error}")
    for address in dict.fromkeys(addresses):
        if why := _refusal(address, exposure, listed, is_limited=bool(networks)):
            reasons.append(f"{address} ({wanted.cluster}) is not probed: {why}")
        else:
            probes.append(wanted._replace(address=address, port=port))
    return probes, reasons


def is_reserved(text: str) -> bool:
    """Return whether nothing can permit probes of this address."""
    return not may_contact(text, loopback=True) or any(ip_address(text) in network for network in _DOCUMENTATION)


def _port(wanted: Probe, ports: Mapping[int | str, int]) -> int | None:
    if not wanted.port:
        return ports.get(wanted.protocol) or next(iter(ports.values()), None)
    return wanted.port if wanted.port in ports.values() else ports.get(wanted.port)


def _refusal(text: str, exposure: Exposure, listed: Sequence[IPv4Network | IPv6Network], *, is_limited: bool) -> str:
    if is_reserved(text):
        return "the address is reserved"
    address = ip_address(text)
    is_node = text in exposure.nodes and not address.is_loopback
    if (is_node and text not in exposure.unconfirmed) or ip_network(text) in listed:
        return ""
    if str(address) in exposure.federation_hosts and not address.is_loopback:
        return "it is the address of one of the federation's hosts"
    if is_node and not is_limited:
        return ""
    # 0.0.0.0/0 does not include loopback.
    if any(address in network and network.is_loopback == address.is_loopback for network in listed):
        return ""
    return f"an administrator must list its network in the Cluster's annotation {NETWORKS}"
