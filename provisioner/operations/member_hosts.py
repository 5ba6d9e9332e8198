"""Compare etcd's member list with the hosts, and choose the peer URLs that correct it. Pure."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum

from inventory.model import HostSpec
from provisioner.operations.etcd import EtcdMember


class MismatchKind(StrEnum):
    """The values appear in JSON output."""

    ADDRESS = "address"
    """The other members dial another address than the host's."""
    MISSING = "missing"
    LEARNER = "learner"
    NO_HOST = "no-host"


@dataclass(frozen=True, slots=True)
class Mismatch:
    """A difference between etcd's members and the hosts. The field names are the keys of the JSON output."""

    kind: MismatchKind
    name: str
    """The name of the host. For a member without a host, its own name or else its ID."""
    listed: str = ""
    """The peer URL in the member list."""
    wanted: str = ""
    """The host's peer URL."""

    def __str__(self) -> str:
        return {
            MismatchKind.ADDRESS: f"etcd knows {self.name} as {self.listed} instead of {self.wanted}",
            MismatchKind.MISSING: f"{self.name} is not a member of etcd",
            MismatchKind.LEARNER: f"the etcd member on {self.name} is a learner, which does not vote",
            MismatchKind.NO_HOST: f"etcd has the member {self.name} at {self.listed}, which belongs to no host",
        }[self.kind]

    @property
    def repair_options(self) -> str:
        """The options with which `provision etcd repair` corrects it."""
        return f" --replace {self.name}" if self.kind in (MismatchKind.MISSING, MismatchKind.LEARNER) else ""


def host_of(member: EtcdMember, hosts: Iterable[HostSpec]) -> HostSpec | None:
    """Return the member's host. Addresses change, so they identify only a member that has no name yet."""
    if member.name:
        return next((host for host in hosts if host.name == member.name), None)
    return next((host for host in hosts if host.etcd_peer_url in member.peer_urls), None)


def compare_members(
    listed: Sequence[EtcdMember], hosts: Sequence[HostSpec], changing: Collection[str] = ()
) -> list[Mismatch]:
    """
    Return the differences. There are none if each host has a voting member with its peer URL, and there is no other.

    `changing` names the hosts that are joining or leaving, so that only their addresses are compared.
    """
    mismatches, found = [], set()
    for member in listed:
        host, urls = host_of(member, hosts), ",".join(member.peer_urls)
        if host is None:
            mismatches.append(Mismatch(MismatchKind.NO_HOST, member.name or member.id, urls))
            continue
        found.add(host.name)
        if member.is_learner:
            mismatches.append(Mismatch(MismatchKind.LEARNER, host.name, urls, host.etcd_peer_url))
        elif urls != host.etcd_peer_url:
            mismatches.append(Mismatch(MismatchKind.ADDRESS, host.name, urls, host.etcd_peer_url))
    mismatches += [Mismatch(MismatchKind.MISSING, h.name, wanted=h.etcd_peer_url) for h in hosts if h.name not in found]
    return [each for each in mismatches if each.kind is MismatchKind.ADDRESS or each.name not in changing]


def wrong_addresses(mismatches: Iterable[Mismatch]) -> list[Mismatch]:
    return [mismatch for mismatch in mismatches if mismatch.kind is MismatchKind.ADDRESS]


def next_peer_urls(
    listed: Sequence[EtcdMember], hosts: Sequence[HostSpec], views: Iterable[Sequence[EtcdMember]] = ()
) -> list[tuple[EtcdMember, str]]:
    """
    Return the next peer URL of each member with a wrong address. They can be applied in any order.

    etcd rejects a URL that another member has, as after two hosts have swapped addresses. It compares URLs as text, so
    such a member first gets one with a zero before the port, which leads to the same place. Calling this again with the
    resulting list returns the final URL. `views` are member lists that may be older than `listed`.
    """
    wanted = {mismatch.name: mismatch.wanted for mismatch in wrong_addresses(compare_members(listed, hosts))}
    known = [*listed, *(member for view in views for member in view)]
    updates = []
    for member in (member for member in listed if member.name in wanted):
        taken = {url for other in known if other.id != member.id for url in other.peer_urls}
        url = wanted[member.name]
        while url in taken:
            url = ":0".join(url.rsplit(":", 1))
        if (url,) != member.peer_urls:
            updates.append((member, url))
    return updates


def relay_routes(
    view: Sequence[EtcdMember], hosts: Sequence[HostSpec], updates: Iterable[tuple[EtcdMember, str]]
) -> dict[str, str]:
    """Return the true peer URL for each URL that a member with this view dials, before and after the updates."""
    dialed = [*updates, *((member, url) for member in view for url in member.peer_urls)]
    return {url: host.etcd_peer_url for member, url in dialed if (host := host_of(member, hosts))}
