"""
Cross-field validation of an inventory, without contacting any host. Pure.

load.py checks the format of single values; provisioner.phases.validate_hosts checks the actual hosts.
"""

import ipaddress
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import astuple
from itertools import combinations

from inventory.errors import FieldError, Path, not_allowed
from inventory.fields import CLUSTER_NAME_HINT, CLUSTER_NAME_PATTERN
from inventory.model import ZONE_PROVIDERS, ClusterSpec, HostSpec, Network, Role, ZoneSettings
from inventory.patterns import LABEL_PATTERN
from inventory.settings.validate import validate_settings
from inventory.snapshot_times import SHORTEST
from inventory.topology import MAX_ETCD_MEMBERS, even_member_count_message

MIN_SERVICE_ADDRESSES = 16
"""The API uses the first address of the service network, and cluster DNS the tenth."""

MAX_ZONE = 200
"""Maximum zone length; names under the zone need the rest of the 253 characters that DNS allows."""

MAX_NODE_NAME = 52
"""Maximum name length. A kubelet certificate's common name is `system:node:NAME`, which is limited to 64 characters."""

_ZONE_WORD = re.compile(r"[A-Za-z0-9._:=/\[\]-]*")
_TAINT = re.compile(r"[A-Za-z0-9][-A-Za-z0-9_./]*(=[-A-Za-z0-9_.]*)?:(NoSchedule|PreferNoSchedule|NoExecute)")
_LABEL_KEY = re.compile(r"([a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?")
_LABEL_VALUE = re.compile(r"([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?")
_BASTION = re.compile(r"(\w[-\w.]*@)?\w[-\w.]*(:\d{1,5})?")
"""Only characters that a shell takes literally, because the bastion becomes part of a ProxyCommand."""


def validate(spec: ClusterSpec) -> list[FieldError]:
    """Return all validation errors. Roles must already be assigned (`topology.with_default_roles`)."""
    errors: list[FieldError] = []
    if not re.fullmatch(CLUSTER_NAME_PATTERN, spec.name):
        errors.append(FieldError(("name",), not_allowed(spec.name, CLUSTER_NAME_PATTERN, CLUSTER_NAME_HINT)))
    errors += _unique(spec)
    errors += _federation(spec) if spec.federation else _roles(spec)
    errors += _hosts(spec)
    errors += _public_addresses(spec)
    errors += validate_settings(spec)
    errors += _virtual_address(spec) if spec.federation else _networks(spec)
    if spec.etcd.election_timeout < 5 * spec.etcd.heartbeat_interval:
        least = 5 * spec.etcd.heartbeat_interval
        message = f"{spec.etcd.election_timeout} ms is less than 5 heartbeats, {least} ms"
        errors.append(FieldError(("etcd", "election_timeout"), message))
    if 0 < spec.etcd.snapshot_interval < SHORTEST:
        message = f"{spec.etcd.snapshot_interval} minutes is less than {SHORTEST}; 0 disables snapshots"
        errors.append(FieldError(("etcd", "snapshot_interval"), message))
    if spec.etcd.offsite and spec.federation and len(spec.hosts) == 1:
        message = "a federation on a single host has no etcd; use three hosts, or `federate backup`"
        errors.append(FieldError(("etcd", "offsite"), message))
    elif spec.etcd.offsite and not spec.etcd.snapshot_interval:
        errors.append(FieldError(("etcd", "offsite"), "there is nothing to upload, because snapshot_interval is 0"))
    return errors


def _public_addresses(spec: ClusterSpec) -> list[FieldError]:
    errors = []
    owners: dict[tuple[str, int], int] = {}
    for number, host in enumerate(spec.hosts):
        path: Path = ("hosts", number, "public_address")
        if host.shares_machine and (not spec.federation or spec.control_plane.virtual_address):
            why = "this key is for the hosts of a federation that has no control_plane.virtual_address"
            errors.append(FieldError(("hosts", number, "shares_machine"), why))
        if not host.public_address and host.public_ports != host.ports:
            errors.append(FieldError(("hosts", number, "public_ports"), "this key requires public_address"))
        elif host.public_address and not spec.federation:
            errors.append(FieldError(path, "a cluster's hosts must reach each other directly; remove this key"))
        elif host.public_address and spec.control_plane.virtual_address:
            errors.append(FieldError(path, "hosts in different networks cannot share control_plane.virtual_address"))
        for port in astuple(host.public_ports) if host.public_address else ():
            if (owner := owners.get((host.public_address, port))) is not None:
                why = f"port {port} of {host.public_address} is already forwarded to hosts[{owner}]; set public_ports"
                errors.append(FieldError(path, why))
            owners.setdefault((host.public_address, port), number)
    return errors


def _unique(spec: ClusterSpec) -> list[FieldError]:
    errors = []
    first: dict[tuple[str, str], int] = {}
    for number, host in enumerate(spec.hosts):
        addresses = () if host.public_address else host.addresses  # private networks may overlap
        for field, value in (("name", host.name), *(("address", address) for address in addresses)):
            owner = first.setdefault((field, value), number)
            if owner != number:
                path: Path = ("hosts", number, field)
                errors.append(FieldError(path, f'"{value}" is already the {field} of hosts[{owner}]'))
    return errors


def _roles(spec: ClusterSpec) -> list[FieldError]:
    errors = []
    count: dict[Role, int] = defaultdict(int)
    for number, host in enumerate(spec.hosts):
        for role in host.roles:
            count[role] += 1
        if not host.roles:
            errors.append(
                FieldError(("hosts", number), f'"{host.name}" has no roles but other hosts do; specify its roles')
            )
    for role, needs in (
        (Role.ETCD, "stores the cluster state"),
        (Role.CONTROL_PLANE, "serves the API"),
        (Role.NODE, "runs Pods"),
    ):
        if count[role] == 0:
            errors.append(FieldError(("hosts",), f"no host has the role {role}, which {needs}"))
    members = count[Role.ETCD]
    if members and members % 2 == 0:
        errors.append(FieldError(("hosts",), even_member_count_message(members)))
    if members > MAX_ETCD_MEMBERS:
        errors.append(FieldError(("hosts",), f"at most {MAX_ETCD_MEMBERS} etcd members are supported, got {members}"))
    return errors


def _federation(spec: ClusterSpec) -> list[FieldError]:
    assert spec.federation is not None  # noqa: S101 - checked by the caller
    errors = validate_zone(spec.federation.zone)
    if not spec.masters:
        errors.append(FieldError(("hosts",), "no host would serve the API; remove `roles` from at least one"))
    errors += _zone_settings(spec.federation.served)
    if spec.monitoring:
        errors.append(FieldError(("monitoring",), "monitoring is not supported on a federation's hosts"))
    if spec.control_plane.virtual_address and len(spec.hosts) == 1:
        errors.append(FieldError(("control_plane", "virtual_address"), "a virtual address requires more than one host"))
    if spec.logs.to:
        errors.append(
            FieldError(
                ("logs",), "log shipping is not supported on a federation's hosts; configure it on the member clusters"
            )
        )
    if spec.addons:
        errors.append(
            FieldError(("addons",), "addons are not supported on a federation; configure them on the member clusters")
        )
    return errors


def _zone_settings(served: ZoneSettings) -> list[FieldError]:
    """Check that the settings are safe as arguments in a systemd unit. The federation validates them per provider."""
    if served.provider not in ZONE_PROVIDERS:
        return [
            FieldError(
                ("dns-provider",),
                f'unknown provider "{served.provider}"; allowed values are {", ".join(ZONE_PROVIDERS)}',
            )
        ]
    words = {"dns-server": served.servers, "dns-secondary": served.secondaries, "dns-zone-id": (served.zone_id,)}
    return [
        FieldError((flag,), f'"{word}" contains characters that are not allowed in an address, name or ID')
        for flag, flag_words in words.items()
        for word in flag_words
        if not _ZONE_WORD.fullmatch(word)
    ]


def validate_zone(zone: str) -> list[FieldError]:
    """Validate a DNS zone, given in lower case and without a trailing dot."""
    labels = zone.split(".")
    if len(labels) >= 2 and len(zone) <= MAX_ZONE and all(re.fullmatch(LABEL_PATTERN, label) for label in labels):
        return []
    return [FieldError(("dns-zone",), f'"{zone}" is not a valid DNS zone; expected a name such as fed.example.com')]


def _hosts(spec: ClusterSpec) -> list[FieldError]:
    errors = []
    for number, host in enumerate(spec.hosts):
        host_path: Path = ("hosts", number)
        if not spec.federation and len(host.name) > MAX_NODE_NAME:
            why = f"the name has {len(host.name)} characters, but a Node's certificate allows at most {MAX_NODE_NAME}"
            errors.append(FieldError((*host_path, "name"), why))
        errors += label_and_taint_errors(host.labels, host.taints, host_path)
        if host.ssh.bastion and not _BASTION.fullmatch(host.ssh.bastion):
            errors.append(FieldError((*host_path, "ssh", "bastion"), f'"{host.ssh.bastion}" is not user@host:port'))
    return errors


def label_and_taint_errors(labels: Mapping[str, str], taints: Sequence[str], host_path: Path) -> list[FieldError]:
    errors = [
        FieldError((*host_path, "taints", index), f'"{taint}" is not key=value:Effect')
        for index, taint in enumerate(taints)
        if not _is_taint(taint)
    ]
    for key, value in labels.items():
        if not _LABEL_KEY.fullmatch(key):
            errors.append(FieldError((*host_path, "labels", key), f'"{key}" is not a valid label key'))
        if not _LABEL_VALUE.fullmatch(value):
            errors.append(FieldError((*host_path, "labels", key), f'"{value}" is not a valid label value'))
    return errors


def _is_taint(text: str) -> bool:
    key, _, value = text.rpartition(":")[0].partition("=")
    return bool(_TAINT.fullmatch(text) and _LABEL_KEY.fullmatch(key) and _LABEL_VALUE.fullmatch(value))


def _networks(spec: ClusterSpec) -> list[FieldError]:
    services, every_pods = spec.network.service_networks, spec.network.pod_networks
    errors = _families(spec)
    named = [("service_cidr", cidr) for cidr in services] + [("pod_cidr", cidr) for cidr in every_pods]
    for first, other in combinations(named, 2):
        if _overlap(first[1], other[1]):
            errors.append(FieldError(("network", other[0]), f"{other[1]} overlaps {first[0]} {first[1]}"))
    for service in services:
        if service.num_addresses < MIN_SERVICE_ADDRESSES:
            why = f"{service} has fewer than {MIN_SERVICE_ADDRESSES} addresses"
            errors.append(FieldError(("network", "service_cidr"), why))
    for pods in every_pods:
        errors += _node_subnets(spec, pods)
    places: list[tuple[Path, str]] = [
        (("hosts", n, "address"), address) for n, host in enumerate(spec.hosts) for address in host.addresses
    ]
    if spec.control_plane.virtual_address:
        places.append((("control_plane", "virtual_address"), spec.control_plane.virtual_address))
    for path, text in places:
        address = ipaddress.ip_address(text)
        for name, network in named:
            if address in network:
                errors.append(
                    FieldError(path, f"{address} is within {name} {network}; host addresses must be outside it")
                )
    errors += _overlay_sources(spec)
    return [*errors, *_virtual_address(spec), *_load_balancer_addresses(spec, (*services, *every_pods)), *_bgp(spec)]


def _families(spec: ClusterSpec) -> list[FieldError]:
    """Check that the networks and hosts use the same IP families in the same order."""
    services = [network.version for network in spec.network.service_networks]
    pods = [network.version for network in spec.network.pod_networks]
    if services != pods:
        why = f"{spec.network.pod_cidr} and service_cidr {spec.network.service_cidr} do not have the same IP families"
        return [
            FieldError(("network", "pod_cidr"), f"{why} in the same order; make both single-stack or both dual-stack")
        ]
    if services[0] != 4:
        why = f"{spec.network.service_cidr} does not start with an IPv4 network, which is required; list that first"
        return [FieldError(("network", "service_cidr"), why)]
    return [
        FieldError(("hosts", number, "address"), why)
        for number, host in enumerate(spec.hosts)
        if (why := _family_mismatch(host, services))
    ]


def _family_mismatch(host: HostSpec, families: Sequence[int]) -> str:
    """Explain why a host's addresses do not match the cluster's IP families, or return ""."""
    versions = [ipaddress.ip_address(address).version for address in host.addresses]
    if versions[: len(families)] == list(families):
        return ""
    reported = ",".join(host.addresses)
    if len(families) == 1:
        return f"{reported} is not IPv4, which the Pod and Service networks use; specify the host's IPv4 address"
    return f"{reported} is not dual-stack, but the cluster is; specify IPv4 and IPv6, e.g. 192.0.2.11,2001:db8::11"


def _overlay_sources(spec: ClusterSpec) -> list[FieldError]:
    errors = []
    for index, text in enumerate(spec.network.overlay_sources):
        try:
            is_valid = text in ("any", "nodes") or ("%" not in text and bool(ipaddress.ip_network(text)))
        except ValueError:
            is_valid = False
        if not is_valid:
            why = f'"{text}" is not any, nodes or a network like 192.0.2.0/24'
            errors.append(FieldError(("network", "overlay_sources", index), why))
    return errors


def _load_balancer_addresses(spec: ClusterSpec, inside: tuple[Network, ...]) -> list[FieldError]:
    errors = []
    hosts = {*(address for host in spec.hosts for address in host.addresses), spec.control_plane.virtual_address} - {""}
    for index, text in enumerate(spec.network.load_balancer_addresses):
        path: Path = ("network", "load_balancer_addresses", index)
        try:
            networks = _range(text)
        except ValueError:
            errors.append(
                FieldError(path, f'"{text}" is not an address, a network or a range like 192.0.2.20-192.0.2.30')
            )
            continue
        taken = sorted(address for address in hosts if any(ipaddress.ip_address(address) in n for n in networks))
        if taken:
            errors.append(
                FieldError(path, f"{text} contains {taken[0]}, which a host or the API uses; specify unused addresses")
            )
        if any(_overlap(network, other) for network in networks for other in inside):
            errors.append(
                FieldError(path, f"{text} overlaps service_cidr or pod_cidr; use addresses in the host network")
            )
    return errors


def _bgp(spec: ClusterSpec) -> list[FieldError]:
    if spec.bgp is None:
        return []
    if not spec.bgp.routers:
        return [FieldError(("bgp", "routers"), "at least one router is required; add one or remove bgp")]
    errors = []
    versions = {ipaddress.ip_address(address).version for host in spec.hosts for address in host.addresses}
    hosts = {address for host in spec.hosts for address in host.addresses}
    for index, router in enumerate(spec.bgp.routers):
        path: Path = ("bgp", "routers", index, "address")
        if router.address in hosts:
            errors.append(FieldError(path, f"{router.address} is a host's address; specify the router's address"))
        elif ipaddress.ip_address(router.address).version not in versions:
            errors.append(FieldError(path, f"no host has an address in the same IP family as {router.address}"))
    return errors


def _range(text: str) -> list[Network]:
    """Parse an address, network or range. Raises ValueError."""
    first, dash, last = text.partition("-")
    if not dash:
        return [ipaddress.ip_network(text)]
    if ":" in text:
        return list(ipaddress.summarize_address_range(ipaddress.IPv6Address(first), ipaddress.IPv6Address(last)))
    return list(ipaddress.summarize_address_range(ipaddress.IPv4Address(first), ipaddress.IPv4Address(last)))


def _virtual_address(spec: ClusterSpec) -> list[FieldError]:
    address, path = spec.control_plane.virtual_address, ("control_plane", "virtual_address")
    if ":" in address:
        return [FieldError(path, f"{address} is not IPv4; the virtual address must be IPv4")]
    if address in {host.address for host in spec.hosts}:
        return [FieldError(path, f"{address} is a host's address; specify an unused address")]
    return []


def _node_subnets(spec: ClusterSpec, pods: Network) -> list[FieldError]:
    size = spec.network.share_size(pods)
    path: Path = ("network", "node_mask_size" if pods.version == 4 else "node_mask_size_ipv6")
    if size <= pods.prefixlen:
        return [
            FieldError(path, f"/{size} is not a subnet of pod_cidr {pods}; it must be longer than /{pods.prefixlen}")
        ]
    if size > pods.max_prefixlen - 2:
        return [FieldError(path, f"/{size} leaves a node no addresses; use /{pods.max_prefixlen - 2} at most")]
    shares = 2 ** (size - pods.prefixlen)
    if shares < len(spec.with_role(Role.NODE)):
        return [
            FieldError(path, f"pod_cidr {pods} has {shares} subnets of size /{size}, fewer than the number of nodes")
        ]
    return []


def _overlap(first: Network, other: Network) -> bool:
    return first.version == other.version and first.overlaps(other)
