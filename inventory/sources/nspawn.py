"""
Build the ClusterSpec of local systemd-nspawn machines from command-line options. Pure.

Addresses are computed from the subnet, so the spec and all certificates can exist before the machines.
"""

import ipaddress
from collections.abc import Mapping, Sequence

from inventory import topology
from inventory.errors import InvalidInventoryError
from inventory.model import (
    ClusterSpec,
    ControlPlaneSettings,
    FederationSettings,
    HostSpec,
    NetworkSettings,
    Provider,
    SshSettings,
)
from inventory.pools.model import NO_POOLS, NodePools, PoolMember
from inventory.sources.cloud import TYPE_LABEL, ZONE_LABEL
from inventory.sources.provided import completed

FIRST_HOST = 11
"""Host number of the first machine's address: dev-1 is .11."""

LAST_POOL_HOST, POOL_SLOTS = 199, 100
"""Pool members get .199 down to .100. The manual suggests the addresses from .200 for Services."""

INTERFACE = "host0"
"""The name that systemd-nspawn gives a machine's interface."""


def local_cluster(
    name: str,
    machines: int,
    subnet: str,
    key: str,
    *,
    masters: int | None = None,
    etcd_members: int | None = None,
    labels: Mapping[str, str] | None = None,
    network: NetworkSettings | None = None,
    pools: NodePools = NO_POOLS,
    federation: FederationSettings | None = None,
) -> ClusterSpec:
    """
    Build the spec of a cluster of local machines.

    Args:
        name: The cluster name.
        machines: The number of machines.
        subnet: A free /24, e.g. 10.89.0.0/24. The first address is the gateway, the last the API's virtual IP.
        key: The private key file that the machines accept.
        masters: Overrides the default number of masters.
        etcd_members: Overrides the default number of etcd members.
        labels: Labels for every Node.
        network: Overrides the default network settings. Machines get an address of each of its IP families.
        pools: The node pools, whose members are added to `machines`.
        federation: Set if the machines serve a federation.

    Raises:
        InvalidInventoryError: The options do not form a valid cluster.
    """
    network = network or NetworkSettings()
    errors = topology.validate_counts(machines, masters, etcd_members)
    if errors:
        raise InvalidInventoryError("command line", errors)
    subnets = [
        subnet if service_network.version == 4 else ipv6_subnet(subnet) for service_network in network.service_networks
    ]
    labels = labels or {}
    can_hold_address = machines > 1 if federation else network.kube_proxy
    spec = ClusterSpec(
        name=name,
        hosts=tuple(_machine(f"{name}-{n + 1}", FIRST_HOST + n, subnets, key, labels) for n in range(machines)),
        provider=Provider.LOCAL,
        network=network,
        control_plane=ControlPlaneSettings(virtual_address=_last_address(subnets[0]) if can_hold_address else ""),
        federation=federation,
    )

    def pool_host(member: PoolMember) -> HostSpec:
        own = {ZONE_LABEL: member.zone, TYPE_LABEL: next(iter(member.machine.instance_types), "")}
        merged = {**labels, **{label: value for label, value in own.items() if value}}
        return _machine(member.name, LAST_POOL_HOST - member.slot, subnets, key, merged)

    return completed(spec, masters, etcd_members, pools, pool_host)


def ipv6_subnet(subnet: str) -> str:
    """Return the unique local IPv6 subnet for an IPv4 subnet: 10.89.3.0/24 -> fd00:10:89:3::/64."""
    return f"fd00:{subnet.rpartition('.')[0].replace('.', ':')}::/64"


def _machine(name: str, number: int, subnets: Sequence[str], key: str, labels: Mapping[str, str]) -> HostSpec:
    """Build a host. `subnets` has one entry per IP family; the host's addresses end in the same digits in both."""

    def address(subnet: str) -> str:
        network = ipaddress.ip_network(subnet)
        return str(network[number if network.version == 4 else int(str(number), 16)])

    return HostSpec(
        name=name,
        address=address(subnets[0]),
        second_address=address(subnets[1]) if len(subnets) > 1 else "",
        ssh=SshSettings(key=key),
        labels=labels,
        interface=INTERFACE,
    )


def _last_address(subnet: str) -> str:
    network = ipaddress.ip_network(subnet)
    return str(network[-2] if network.version == 4 else network[0x254])
