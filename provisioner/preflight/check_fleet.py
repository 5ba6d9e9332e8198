"""Checks that compare hosts. Pure."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator

from inventory.model import Role
from provisioner.preflight.check_system import CONTAINER_TYPES, MAX_CLOCK_SKEW
from provisioner.preflight.model import WARNING, Finding, Fleet, FleetChecks, Subject

_NO_UUID = ("", "Not Settable", "00000000-0000-0000-0000-000000000000", "03000200-0400-0500-0006-000700080009")

CHECKS = FleetChecks()


def _shared(fleet: Fleet, noun: str, values: Callable[[Subject], Iterable[str]]) -> Iterator[str]:
    """Report each value that several hosts have."""
    owners: dict[str, list[str]] = defaultdict(list)
    for subject in fleet.subjects:
        for key in set(values(subject)):
            owners[key].append(subject.host.name)
    for key, names in sorted(owners.items()):
        if len(names) > 1:
            yield f"{', '.join(names)} have the same {noun}, {key}"


@CHECKS.register(
    "fleet.machine-id",
    "machine IDs are unique",
    "Run `rm /etc/machine-id && systemd-machine-id-setup` on cloned hosts.",
)
def _machine_ids(fleet: Fleet) -> Iterator[str]:
    return _shared(fleet, "machine ID", lambda subject: filter(None, [subject.examined["machine_id"]]))


def _uuids(subject: Subject) -> Iterable[str]:
    contained = subject.examined["virtual"] in CONTAINER_TYPES
    uuid = subject.examined["product_uuid"]
    return [] if contained or uuid in _NO_UUID else [uuid]


@CHECKS.register("fleet.product-uuid", "product UUIDs are unique", "Give each cloned machine a new UUID.", WARNING)
def _product_uuids(fleet: Fleet) -> Iterator[str]:
    return _shared(fleet, "product UUID", _uuids)


def _macs(subject: Subject) -> Iterable[str]:
    interface = subject.facts.addresses.get(subject.host.address, "")
    return [device["mac"] for device in subject.examined["devices"] if device["name"] == interface and device["mac"]]


@CHECKS.register("fleet.mac", "MAC addresses are unique", "Give each cloned machine a new MAC address.")
def _mac_addresses(fleet: Fleet) -> Iterator[str]:
    return _shared(fleet, "MAC address", _macs)


@CHECKS.register("fleet.addresses", "IP addresses are unique", "Correct the hosts' network settings.", by_facts=True)
def _unique_addresses(fleet: Fleet) -> Iterator[str]:
    own = {host.address for host in fleet.spec.hosts if not host.public_address}

    def addresses(subject: Subject) -> Iterable[str]:
        return () if subject.host.public_address else own.intersection(subject.facts.addresses)

    return _shared(fleet, "address", addresses)


@CHECKS.register("fleet.hostnames", "hostnames are unique", "Set a hostname with `hostnamectl set-hostname`.", WARNING)
def _hostnames(fleet: Fleet) -> Iterator[str]:
    return _shared(fleet, "hostname", lambda subject: [subject.examined["hostname"]])


@CHECKS.register("fleet.clocks", "the clocks match", "Set up time synchronization on all hosts.", by_facts=True)
def _clocks(fleet: Fleet) -> Iterator[str]:
    clocks = {subject.host.name: subject.facts.clock_skew for subject in fleet.subjects}
    if not clocks:
        return
    first, last = min(clocks, key=lambda name: clocks[name]), max(clocks, key=lambda name: clocks[name])
    if clocks[last] - clocks[first] > MAX_CLOCK_SKEW:
        yield f"the clocks of {first} and {last} differ by {clocks[last] - clocks[first]:.1f} s"


@CHECKS.register("fleet.reach", "hosts can ping each other", "Allow ICMP between the hosts.")
def _reachable(fleet: Fleet) -> Iterator[Finding]:
    for reach in fleet.reach:
        if reach.lost:
            yield Finding(f"{reach.target} does not respond to ping", host=reach.source)


@CHECKS.register("fleet.ports", "hosts can reach each other's ports", "Open these ports between the hosts.")
def _ports_open(fleet: Fleet) -> Iterator[Finding]:
    for reach in fleet.reach:
        if reach.closed and not reach.lost:
            ports = ", ".join(str(port) for port in reach.closed)
            yield Finding(f"cannot reach {reach.target} on port {ports}", host=reach.source)


@CHECKS.register(
    "fleet.source",
    "etcd's members connect from their own addresses",
    "Remove the other address from the host, or make the inventory's address the source of the route (`src`).",
)
def _source_addresses(fleet: Fleet) -> Iterator[Finding]:
    """etcd rejects a peer whose certificate lacks the address that it comes from. One direction of two is enough."""
    members = {host.name: host for host in fleet.spec.with_role(Role.ETCD) if not host.public_address}
    rejected = {
        (reach.source, reach.target): reach.source_address
        for reach in fleet.reach
        if {reach.source, reach.target} <= members.keys()
        and reach.source_address not in ("", *members[reach.source].addresses)
    }
    for (source, target), address in rejected.items():
        if (target, source) in rejected:
            own = members[source].address
            yield Finding(f"etcd on {target} would reject connections from {address} instead of {own}", host=source)


@CHECKS.register("fleet.mtu", "the path MTU matches the interface MTU", "Lower the interfaces' MTU to the path MTU.")
def _path_mtu(fleet: Fleet) -> Iterator[Finding]:
    for reach in fleet.reach:
        if not reach.full_mtu and not reach.lost:
            yield Finding(f"packets as large as the interface's MTU do not reach {reach.target}", host=reach.source)


@CHECKS.register(
    "fleet.distance",
    "latency between etcd members is low",
    "Raise etcd.heartbeat_interval and etcd.election_timeout.",
    WARNING,
)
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


@CHECKS.register("fleet.alike", "all hosts run the same operating system", "No action is required.", WARNING)
def _same_distribution(fleet: Fleet) -> Iterator[str]:
    systems = sorted({subject.facts.os_name for subject in fleet.subjects if subject.facts.os_name})
    if len(systems) > 1:
        yield f"the hosts run different operating systems: {', '.join(systems)}"


@CHECKS.register("fleet.virtual-address", "the virtual address is unused", "Choose an unused address.", by_facts=True)
def _virtual_address(fleet: Fleet) -> Iterator[str]:
    wanted = fleet.spec.control_plane.virtual_address
    if wanted and not any(subject.is_installed for subject in fleet.subjects):
        for subject in fleet.subjects:
            if wanted in subject.facts.addresses:
                yield f"{subject.host.name} already has the virtual address {wanted}"
