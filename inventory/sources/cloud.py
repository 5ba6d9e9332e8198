"""
Build the ClusterSpec of a cloud cluster from command-line options. Pure.

As for local machines, addresses are computed from the network, so the spec and all certificates can exist before the
instances. Values that the cloud assigns (public addresses, the load balancer's name) are stored in `CloudSettings`.
"""

import ipaddress
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from inventory import topology
from inventory.errors import FieldError, InvalidInventoryError
from inventory.model import (
    CloudAccess,
    ClusterSpec,
    ControlPlaneSettings,
    FederationSettings,
    HostSpec,
    NetworkSettings,
    Provider,
    Role,
    SshSettings,
)
from inventory.pools.model import NO_POOLS, MachineSettings, NodePools
from inventory.sources.address_range import AddressRange
from inventory.sources.provided import completed

MAX_ZONES = 4
"""Each zone gets a quarter of the network."""

MADE = "make"
"""The `control_role` value for a role that Hanse creates."""
TOKEN = "token"  # noqa: S105 - the value of an option
"""The `control_role` value for an API token that is stored in the cluster."""

ANYWHERE = "0.0.0.0/0"

FIRST_HOST = 11
"""Host number of the first host's address; clouds reserve the first few addresses."""

REGION_LABEL, ZONE_LABEL = "topology.kubernetes.io/region", "topology.kubernetes.io/zone"
TYPE_LABEL = "node.kubernetes.io/instance-type"


class InternetAccess(StrEnum):
    """How machines reach the Internet to pull images."""

    ADDRESSES = "addresses"
    """Each machine has a public address, used only for outbound traffic."""
    NAT = "nat"
    """Through a NAT gateway."""
    NONE = "none"
    """No Internet access."""


@dataclass(frozen=True, kw_only=True, slots=True)
class ExistingNetwork:
    """An existing network, which is not deleted with the cluster."""

    vpc: str
    network: str
    """The network's CIDR."""
    subnets: Mapping[str, str]
    """Zone -> subnet ID."""
    networks: Mapping[str, str]
    """Zone -> subnet CIDR."""
    first_host: int
    """Host number of the first host's address."""


@dataclass(frozen=True, kw_only=True, slots=True)
class CloudSettings:
    """The location and machine settings of a cloud cluster."""

    cluster_id: str
    """The ID in the tag of every resource created for the cluster. Names do not prove ownership."""
    region: str
    zones: tuple[str, ...]
    """Hosts are assigned to these zones round-robin."""
    network: str = "10.90.0.0/16"
    """CIDR of the network created for the cluster."""
    given: ExistingNetwork | None = None
    """An existing network to use instead of creating one."""
    instance_type: str
    substitutes: tuple[str, ...] = ()
    """Fallback instance types for when `instance_type` is unavailable."""
    spot_workers: bool = False
    """Whether workers are spot instances, which the cloud may reclaim."""
    home_of_host: Mapping[str, str] = field(default_factory=dict)
    """Zones of hosts added later, chosen to balance the existing hosts instead of by host number."""
    zone_of_host: Mapping[str, str] = field(default_factory=dict)
    """Fallback zones of hosts for which their own zone had no capacity."""
    type_of_host: Mapping[str, str] = field(default_factory=dict)
    """Fallback instance types of hosts for which the first type had no capacity."""
    full_price: tuple[str, ...] = ()
    """Workers that run on demand because no spot capacity was available."""
    machine_of_host: Mapping[str, MachineSettings] = field(default_factory=dict)
    """The settings of pool members, which replace the cluster's. Use `machine_of`."""
    address_of_host: Mapping[str, str] = field(default_factory=dict)
    """Private addresses of hosts whose computed address was in use."""
    architecture: str = "amd64"
    image_name: str = ""
    """The --image value that was resolved to `image`."""
    etcd_gib: int = 0
    """Size of the dedicated etcd disk; 0 for none."""
    image: str
    user: str = "admin"
    """The SSH user, who becomes root with sudo."""
    profile: str = ""
    """The operator's credentials profile; empty for the cloud's default credential chain."""
    admin_cidrs: tuple[str, ...] = ()
    """CIDRs allowed to reach SSH and the API from outside."""
    is_public: bool = True
    """Whether the operator connects over the Internet, as opposed to a private route such as a VPN."""
    way_out: str = InternetAccess.ADDRESSES
    load_balancer: str = ""
    """The load balancer's DNS name, once it exists."""
    dns_name: str = ""
    """DNS name of the API in a zone hosted by the cloud. It points to the load balancer."""
    addresses: Mapping[str, str] = field(default_factory=dict)
    """Host name -> static public address, for hosts that have one."""
    control_role: str = ""
    """The masters' cloud role: MADE, TOKEN, the name of an instance profile, or empty for none."""
    is_prepared: bool = False
    """Whether all resources that the machines depend on exist and match these settings."""
    generation: int = 0
    """How many times all machines were lost and re-created."""
    provider_options: Mapping[str, str] = field(default_factory=dict)
    """The settings that only this provider has, with defaults filled in."""
    address_range: str = ""
    """On a hypervisor: the part of `network` that the cluster may use, as FIRST-LAST. All zones share it."""


def machine_of(settings: CloudSettings, host: str) -> MachineSettings:
    """Return what the named host's machine is created from: its pool's settings, or else the cluster's."""
    return settings.machine_of_host.get(host) or MachineSettings(
        instance_types=(settings.instance_type, *settings.substitutes),
        architecture=settings.architecture,
        image=settings.image,
        user=settings.user,
        zones=settings.zones,
        spot=settings.spot_workers,
    )


def pool_slots(settings: CloudSettings) -> int:
    """Return the number of addresses for pool members, which is the upper half of the smallest subnet."""
    if settings.address_range:
        return AddressRange.parse(settings.address_range).pool_slots
    return min(ipaddress.ip_network(text).num_addresses for text in zone_networks(settings).values()) // 2 - 1


def zone_networks(settings: CloudSettings) -> dict[str, str]:
    """Return each zone's subnet CIDR."""
    if settings.given:
        return dict(settings.given.networks)
    shares = ipaddress.ip_network(settings.network).subnets(prefixlen_diff=2)
    return dict(zip(settings.zones, map(str, shares), strict=False))


def nat_network(settings: CloudSettings) -> str:
    """Return a small subnet for the NAT gateway, from the last quarter, which no zone then uses."""
    last = list(ipaddress.IPv4Network(settings.network).subnets(prefixlen_diff=2))[MAX_ZONES - 1]
    return str(next(last.subnets(new_prefix=28)))


def home_zone(settings: CloudSettings, host: str) -> str:
    """Return the preferred zone of the named host."""
    number = int(host.rpartition("-")[2]) - 1
    return settings.home_of_host.get(host) or settings.zones[number % len(settings.zones)]


def has_load_balancer(settings: CloudSettings, masters: int, *, firewalled: bool = True) -> bool:
    """
    Return whether the masters get a load balancer.

    One that cannot be `firewalled` is used only if the API is open to everyone or is private. Otherwise clients use the
    masters' own addresses.
    """
    if settings.load_balancer or settings.dns_name:  # keep an existing one, because certificates contain its name
        return True
    return masters > 1 and (firewalled or not settings.is_public or ANYWHERE in settings.admin_cidrs)


def cloud_cluster(
    name: str,
    machines: int,
    settings: CloudSettings,
    key: str,
    *,
    provider: Provider = Provider.AWS,
    masters: int | None = None,
    etcd_members: int | None = None,
    federation: FederationSettings | None = None,
    pools: NodePools = NO_POOLS,
    network: NetworkSettings | None = None,
) -> ClusterSpec:
    """
    Build the spec of a cluster of cloud instances.

    Args:
        name: The cluster name.
        machines: The number of machines.
        settings: Their location and type.
        key: The private key file that they accept.
        provider: The cloud.
        masters: Overrides the default number of masters.
        etcd_members: Overrides the default number of etcd members.
        federation: Set if the machines serve a federation; the two overrides do not apply then.
        pools: The node pools, whose members are added to `machines`.
        network: Overrides the default Pod and Service networks.

    Raises:
        InvalidInventoryError: The options do not form a valid cluster.
    """
    errors = [
        *topology.validate_counts(machines, masters, etcd_members),
        *_validate_network(machines, settings),
    ]
    if errors:
        raise InvalidInventoryError("command line", errors)
    network = network or NetworkSettings()
    can_hold_address = machines > 1 if federation else network.kube_proxy
    has_virtual_address = bool(settings.address_range) and can_hold_address
    hosts = tuple(_host(f"{name}-{number + 1}", number, settings, key) for number in range(machines))
    spec = ClusterSpec(
        name=name,
        hosts=hosts,
        provider=provider,
        network=network,
        control_plane=ControlPlaneSettings(
            virtual_address=str(AddressRange.parse(settings.address_range).first) if has_virtual_address else "",
            load_balancer=settings.dns_name or settings.load_balancer,
            extra_names=tuple(filter(None, [settings.load_balancer])) if settings.dns_name else (),
        ),
        cloud=CloudAccess(provider.value, settings.region, settings.cluster_id, settings.control_role == TOKEN)
        if settings.control_role
        else None,
        federation=federation,
    )
    return completed(
        spec, masters, etcd_members, pools, lambda member: _host(member.name, -1 - member.slot, settings, key)
    )


def is_control(host: HostSpec) -> bool:
    """Return whether the host may connect to etcd, because it runs a member or an apiserver."""
    return host.serves_api or host.has(Role.ETCD)


def _address(settings: CloudSettings, zone: str, index: int) -> str:
    """Return one of the zone's addresses for hosts. A negative index counts from the end."""
    if settings.address_range:
        return AddressRange.parse(settings.address_range).host(index)
    first = settings.given.first_host if settings.given else FIRST_HOST
    # The last address of a subnet is reserved.
    return str(ipaddress.ip_network(zone_networks(settings)[zone])[index - 1 if index < 0 else first + index])


def _host(name: str, index: int, settings: CloudSettings, key: str) -> HostSpec:
    zone = settings.zone_of_host.get(name) or home_zone(settings, name)
    return HostSpec(
        name=name,
        address=settings.address_of_host.get(name) or _address(settings, zone, index),
        ssh=_ssh(name, settings, key),
        labels={
            REGION_LABEL: settings.region,
            ZONE_LABEL: zone,
            TYPE_LABEL: settings.type_of_host.get(name) or machine_of(settings, name).instance_types[0],
        },
    )


def _ssh(host: str, settings: CloudSettings, key: str) -> SshSettings:
    """Return a host's SSH settings. A host without a static public address uses one that has one as its bastion."""
    own = settings.addresses.get(host, "")
    public_addresses = [address for _, address in sorted(settings.addresses.items())]
    bastion = f"{settings.user}@{public_addresses[0]}:22" if settings.is_public and public_addresses and not own else ""
    user = machine_of(settings, host).user
    return SshSettings(user=user, key=key, become=user != "root", address=own, bastion=bastion)


def _validate_network(machines: int, settings: CloudSettings) -> list[FieldError]:
    if settings.address_range:
        capacity = AddressRange.parse(settings.address_range).host_slots
        message = f"{settings.address_range} has {capacity} addresses for {machines} hosts; its upper half is for pools"
        return [FieldError(("network",), message)] if machines > capacity else []
    if len(settings.zones) > MAX_ZONES:
        return [FieldError(("zones",), f"at most {MAX_ZONES} zones are supported, got {len(settings.zones)}")]
    if settings.way_out == InternetAccess.NAT and len(settings.zones) == MAX_ZONES:
        return [FieldError(("zones",), f"at most {MAX_ZONES - 1} zones are supported with a NAT gateway")]
    try:
        network = ipaddress.ip_network(settings.network)
    except ValueError as error:
        return [FieldError(("network",), f"{settings.network} is not a valid network: {error}")]
    if settings.given:
        smallest = min(ipaddress.ip_network(text).num_addresses for text in settings.given.networks.values())
        capacity, description = smallest - settings.given.first_host - 1, "the smallest subnet"
    else:
        share = 2 ** max(network.max_prefixlen - network.prefixlen - 2, 0)
        capacity, description = share - FIRST_HOST - 1, f"a quarter of {settings.network}"
    if machines > capacity:
        return [FieldError(("network",), f"{description} has {max(capacity, 0)} addresses for {machines} hosts")]
    return []
