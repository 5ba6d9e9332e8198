"""
Assign roles to hosts when only the number of machines is given. Pure.

    machines   masters   etcd members   etcd runs on
    1          1         1              the only machine
    2          1         1              the first machine
    3, 4       1         3              masters first
    5 or more  3         3              the masters

Every machine is a node. Masters are tainted as long as an untainted node remains.
"""

import dataclasses
import ipaddress
from collections.abc import Collection, Mapping

from inventory.errors import FieldError
from inventory.model import ClusterSpec, HostSpec, Role

CONTROL_PLANE_TAINT = "node-role.kubernetes.io/control-plane:NoSchedule"
UNTAINTED_ANNOTATION = "hanse.io/control-plane-taint-removed"
"""Marks a Node whose control-plane taint the provisioner removed or left out, and not an operator."""

MAX_ETCD_MEMBERS = 7
"""
More members slow down writes without a practical gain in failure tolerance. Source: the etcd FAQ, which recommends 7.
"""


FEDERATION_SIZES = (1, 3, 5)
"""Allowed numbers of federation hosts. With more than one host, each is an etcd member."""
ONLY_ETCD = frozenset({Role.ETCD})


def default_masters(machines: int) -> int:
    return 3 if machines >= 5 else 1


def default_etcd_members(machines: int, masters: int) -> int:
    """Return an odd member count: at least the table's value, and one per master up to the limit."""
    wanted = max(3 if machines >= 3 else 1, min(masters, machines, MAX_ETCD_MEMBERS))
    return wanted if wanted % 2 else wanted - 1


def validate_counts(machines: int, masters: int | None, etcd_members: int | None) -> list[FieldError]:
    """Validate the machine, master and etcd member counts from the command line."""
    errors = []
    if machines < 1:
        errors.append(FieldError(("nodes",), f"a cluster needs at least 1 machine, got {machines}"))
    if masters is not None and not 1 <= masters <= max(machines, 1):
        errors.append(FieldError(("masters",), f"{masters} is not between 1 and the number of machines, {machines}"))
    if etcd_members is not None:
        if not 1 <= etcd_members <= min(max(machines, 1), MAX_ETCD_MEMBERS):
            most = min(machines, MAX_ETCD_MEMBERS)
            errors.append(FieldError(("etcd",), f"{etcd_members} is not between 1 and {most}"))
        if etcd_members % 2 == 0:
            errors.append(FieldError(("etcd",), even_member_count_message(etcd_members)))
    return errors


def even_member_count_message(members: int) -> str:
    return (
        f"{members} etcd members are an even number: they tolerate the loss of {max(members // 2 - 1, 0)}, the "
        f"same as {members - 1}; use {members - 1} or {members + 1}"
    )


def default_roles(machines: int, masters: int | None = None, etcd_members: int | None = None) -> list[frozenset[Role]]:
    """Return the roles of each machine in order. The counts must be valid."""
    masters = default_masters(machines) if masters is None else masters
    members = default_etcd_members(machines, masters) if etcd_members is None else etcd_members
    counts = {Role.NODE: machines, Role.CONTROL_PLANE: masters, Role.ETCD: members}
    return [frozenset(role for role, count in counts.items() if number < count) for number in range(machines)]


def with_default_roles(
    spec: ClusterSpec, *, masters: int | None = None, etcd_members: int | None = None
) -> ClusterSpec:
    """
    Return the spec with roles for every host and with masters tainted where appropriate.

    Roles are assigned only if no host specifies any, because mixing explicit and default roles would be surprising.
    """
    hosts = spec.hosts
    if not any(host.roles for host in hosts):
        roles = default_roles(len(hosts), masters, etcd_members)
        hosts = tuple(
            dataclasses.replace(host, roles=host_roles) for host, host_roles in zip(hosts, roles, strict=True)
        )
    return dataclasses.replace(spec, hosts=with_taints(hosts))


def with_recorded_roles(spec: ClusterSpec, roles: Mapping[str, Collection[str]]) -> ClusterSpec:
    """Like `with_default_roles`, for a cluster whose hosts have `roles` already. Its other hosts become workers."""
    hosts = (
        dataclasses.replace(host, roles=frozenset(map(Role, roles.get(host.name, [Role.NODE])))) for host in spec.hosts
    )
    return dataclasses.replace(spec, hosts=with_taints(tuple(hosts)))


def with_federation_roles(spec: ClusterSpec) -> ClusterSpec:
    """
    Give every host the federation roles, unless it runs only etcd.

    Several hosts form an etcd cluster. A single host uses a local store, until `nodes add` makes it the first member.
    """
    roles = {Role.FEDERATION}
    if spec.federation is None or spec.federation.serves_zone:
        roles.add(Role.NAME_SERVER)
    if len(spec.hosts) > 1 or (spec.quorum_formed and spec.with_role(Role.ETCD)):
        roles.add(Role.ETCD)
    if spec.control_plane.virtual_address:
        roles.add(Role.API_ADDRESS)
    hosts = tuple(
        host if host.roles == ONLY_ETCD else dataclasses.replace(host, roles=frozenset(roles)) for host in spec.hosts
    )
    return dataclasses.replace(spec, hosts=hosts)


def spans_networks(spec: ClusterSpec) -> bool:
    """Return whether the hosts seem to be in several sites: behind NAT, or in more than one /24 or /64 network."""
    addresses = (host.address for host in spec.hosts)
    networks = {ipaddress.ip_network((address, 64 if ":" in address else 24), strict=False) for address in addresses}
    return len(spec.hosts) > 1 and (len(networks) > 1 or any(host.public_address for host in spec.hosts))


def validate_federation_size(hosts: int) -> list[FieldError]:
    """Validate the number of a federation's hosts. Its inventory may list more, which were removed."""
    if hosts in FEDERATION_SIZES:
        return []
    why = even_member_count_message(hosts) if hosts in (2, 4) else "use 1, 3 or 5"
    return [FieldError(("hosts",), f"a federation cannot have {hosts} hosts: {why}")]


def with_taints(hosts: tuple[HostSpec, ...]) -> tuple[HostSpec, ...]:
    """Add the control-plane taint to masters if at least one untainted node remains."""
    masters = [host for host in hosts if host.has(Role.NODE) and host.has(Role.CONTROL_PLANE)]
    if not _workers(hosts):
        return hosts
    return tuple(
        dataclasses.replace(host, taints=(*host.taints, CONTROL_PLANE_TAINT))
        if host in masters and CONTROL_PLANE_TAINT not in host.taints
        else host
        for host in hosts
    )


def with_changes(spec: ClusterSpec, absent: Collection[str], roles: Mapping[str, Collection[str]]) -> ClusterSpec:
    """
    Return the spec after hosts were removed or changed roles.

    Args:
        spec: The spec from the inventory, with roles assigned.
        absent: The names of removed hosts.
        roles: Host name -> roles that override those in the inventory.

    Either all masters are tainted or none, as `with_taints` decides for the remaining hosts.
    """
    hosts = []
    for host in spec.hosts:
        if host.name in absent:
            continue
        now = frozenset(Role(role) for role in roles.get(host.name, host.roles))
        # The taint is removed together with the role.
        loses = host.has(Role.CONTROL_PLANE) and Role.CONTROL_PLANE not in now
        taints = tuple(taint for taint in host.taints if not (loses and taint == CONTROL_PLANE_TAINT))
        hosts.append(dataclasses.replace(host, roles=now, taints=taints))
    left = with_taints(tuple(hosts))
    if _workers(spec.hosts) and not _workers(left):  # the workers that justified the taint were removed or promoted
        left = tuple(
            dataclasses.replace(host, taints=tuple(taint for taint in host.taints if taint != CONTROL_PLANE_TAINT))
            for host in left
        )
    return dataclasses.replace(spec, hosts=left)


def with_services(spec: ClusterSpec) -> ClusterSpec:
    """Mark the hosts that run the optional services of the cluster's settings. The first master runs Prometheus."""
    monitors = spec.with_role(Role.CONTROL_PLANE)[:1] if spec.monitoring else ()
    hosts = (
        dataclasses.replace(
            host,
            roles=host.roles | {Role.INGRESS} if is_node and spec.network.ingress else host.roles - {Role.INGRESS},
            monitors=host in monitors,
            measured=is_node and spec.monitoring is not None,
            ships_logs=is_node and bool(spec.logs.to),
            tells_routes=is_node and spec.bgp is not None,
        )
        for host in spec.hosts
        for is_node in [host.has(Role.NODE)]
    )
    return dataclasses.replace(spec, hosts=tuple(hosts))


def _workers(hosts: tuple[HostSpec, ...]) -> list[HostSpec]:
    """Return the untainted workers, whose presence causes masters to be tainted."""
    workers = [host for host in hosts if host.has(Role.NODE) and not host.has(Role.CONTROL_PLANE)]
    return [host for host in workers if not host.taints and not host.is_temporary]


def changed_masters(before: ClusterSpec, after: ClusterSpec) -> list[str]:
    """Return the masters that exist in both specs and are tainted only in `after`."""
    free = {host.name for host in before.hosts if host.has(Role.NODE) and CONTROL_PLANE_TAINT not in host.taints}
    return [
        host.name
        for host in after.hosts
        if host.name in free and host.has(Role.CONTROL_PLANE) and CONTROL_PLANE_TAINT in host.taints
    ]
