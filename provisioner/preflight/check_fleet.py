"""Checks that compare hosts. Pure."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator

from inventory.model import Role
from provisioner.preflight.check_system import CONTAINER_TYPES, MAX_CLOCK_SKEW
from provisioner.preflight.model import Check, Finding, Fleet, Severity, Subject

_NO_UUID = ("", "Not Settable", "00000000-0000-0000-0000-000000000000", "03000200-0400-0500-0006-000700080009")


def _unique(noun: str, value: Callable[[Subject], Iterable[str]]) -> Callable[[Fleet], Iterator[str]]:
    def check(fleet: Fleet) -> Iterator[str]:
        owners: dict[str, list[str]] = defaultdict(list)
        for subject in fleet.subjects:
            for key in set(value(subject)):
                owners[key].append(subject.host.name)
        for key, names in sorted(owners.items()):
            if len(names) > 1:
                yield f"{', '.join(names)} have the same {noun}, {key}"

    return check


def _machine_ids(subject: Subject) -> Iterable[str]:
    return [subject.examined["machine_id"]] if subject.examined["machine_id"] else []


def _uuids(subject: Subject) -> Iterable[str]:
    contained = subject.examined["virtual"] in CONTAINER_TYPES
    uuid = subject.examined["product_uuid"]
    return [] if contained or uuid in _NO_UUID else [uuid]


def _macs(subject: Subject) -> Iterable[str]:
    interface = subject.facts.addresses.get(subject.host.address, "")
    return [device["mac"] for device in subject.examined["devices"] if device["name"] == interface and device["mac"]]


def _unique_addresses(fleet: Fleet) -> Iterator[str]:
    own = {host.address for host in fleet.spec.hosts if not host.public_address}

    def addresses(subject: Subject) -> Iterable[str]:
        return () if subject.host.public_address else own.intersection(subject.facts.addresses)

    return _unique("address", addresses)(fleet)


def _clocks(fleet: Fleet) -> Iterator[str]:
    clocks = {subject.host.name: subject.facts.clock_skew for subject in fleet.subjects}
    if not clocks:
        return
    first, last = min(clocks, key=lambda name: clocks[name]), max(clocks, key=lambda name: clocks[name])
    if clocks[last] - clocks[first] > MAX_CLOCK_SKEW:
        yield f"the clocks of {first} and {last} differ by {clocks[last] - clocks[first]:.1f} s"


def _reachable(fleet: Fleet) -> Iterator[Finding]:
    for reach in fleet.reach:
        if reach.lost:
            yield Finding(f"{reach.target} does not respond to ping", host=reach.source)


def _ports_open(fleet: Fleet) -> Iterator[Finding]:
    for reach in fleet.reach:
        if reach.closed and not reach.lost:
            ports = ", ".join(str(port) for port in reach.closed)
            yield Finding(f"cannot reach {reach.target} on port {ports}", host=reach.source)


def _path_mtu(fleet: Fleet) -> Iterator[Finding]:
    for reach in fleet.reach:
        if not reach.full_mtu and not reach.lost:
            yield Finding(f"packets as large as the interface's MTU do not reach {reach.target}", host=reach.source)


def _etcd_latency(fleet: Fleet) -> Iterator[Finding]:
    members = {host.name for host in fleet.spec.with_role(Role.ETCD)}
    heartbeat = fleet.spec.etcd.heartbeat_interval / 1000
    for reach in fleet.reach:
        if reach.source in members and reach.target in members and reach.seconds > heartbeat / 2:
            yield Finding(
                f"the round trip to {reach.target} takes {reach.seconds * 1000:.0f} ms, "
                f"and etcd's heartbeat interval is {heartbeat * 1000:.0f} ms",
                host=reach.source,
            )


def _same_distribution(fleet: Fleet) -> Iterator[str]:
    systems = sorted({subject.facts.os_name for subject in fleet.subjects if subject.facts.os_name})
    if len(systems) > 1:
        yield f"the hosts run different operating systems: {', '.join(systems)}"


def _virtual_address(fleet: Fleet) -> Iterator[str]:
    wanted = fleet.spec.control_plane.virtual_address
    if wanted and not any(subject.is_installed for subject in fleet.subjects):
        for subject in fleet.subjects:
            if wanted in subject.facts.addresses:
                yield f"{subject.host.name} already has the virtual address {wanted}"


CHECKS: tuple[Check, ...] = (
    Check(
        "fleet.machine-id",
        "machine IDs are unique",
        "Run `rm /etc/machine-id && systemd-machine-id-setup` on cloned hosts.",
        fleet=_unique("machine ID", _machine_ids),
    ),
    Check(
        "fleet.product-uuid",
        "product UUIDs are unique",
        "Give each cloned machine a new UUID.",
        Severity.WARNING,
        fleet=_unique("product UUID", _uuids),
    ),
    Check(
        "fleet.mac",
        "MAC addresses are unique",
        "Give each cloned machine a new MAC address.",
        fleet=_unique("MAC address", _macs),
    ),
    Check(
        "fleet.addresses",
        "IP addresses are unique",
        "Correct the hosts' network settings.",
        by_facts=True,
        fleet=_unique_addresses,
    ),
    Check(
        "fleet.hostnames",
        "hostnames are unique",
        "Set a hostname with `hostnamectl set-hostname`.",
        Severity.WARNING,
        fleet=_unique("hostname", lambda s: [s.examined["hostname"]]),
    ),
    Check(
        "fleet.clocks", "the clocks match", "Set up time synchronization on all hosts.", by_facts=True, fleet=_clocks
    ),
    Check("fleet.reach", "hosts can ping each other", "Allow ICMP between the hosts.", fleet=_reachable),
    Check(
        "fleet.ports", "hosts can reach each other's ports", "Open these ports between the hosts.", fleet=_ports_open
    ),
    Check(
        "fleet.mtu",
        "the path MTU matches the interface MTU",
        "Lower the interfaces' MTU to the path MTU.",
        fleet=_path_mtu,
    ),
    Check(
        "fleet.distance",
        "latency between etcd members is low",
        "Raise etcd.heartbeat_interval and etcd.election_timeout.",
        Severity.WARNING,
        fleet=_etcd_latency,
    ),
    Check(
        "fleet.alike",
        "all hosts run the same operating system",
        "No action is required.",
        Severity.WARNING,
        fleet=_same_distribution,
    ),
    Check(
        "fleet.virtual-address",
        "the virtual address is unused",
        "Choose an unused address.",
        by_facts=True,
        fleet=_virtual_address,
    ),
)
