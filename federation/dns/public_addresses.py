"""The addresses that an administrator gives a member behind NAT, and the warning if they are missing. Pure."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from ipaddress import ip_address, ip_network

from cluster.machinery.objects import Object, key_of
from federation.dns.addresses import ServiceFacts, avoiding, is_address
from federation.dns.endpoints import MemberFacts
from federation.dns.host_claims import claim_times
from federation.dns.probes.targets import Exposure
from federation.dns.recordsets import RecordSet
from federation.dns.routes import display_name

PUBLIC = "Public"
"""DNSRecordSet condition, present while a name in a public zone has a private address."""

_PRIVATE = tuple(map(ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7")))


def public_addresses(cluster: Object) -> tuple[str, ...]:
    return tuple((cluster.get("spec") or {}).get("publicAddresses") or ())


def seen_from_outside(facts: ServiceFacts, public: Sequence[str]) -> ServiceFacts:
    """Replace the addresses that a member reports. A Service that it does not expose gets none."""
    if not public or not (facts.addresses or facts.hostnames):
        return facts
    addresses = tuple(str(ip_address(entry)) for entry in public if is_address(entry))
    return replace(facts, addresses=addresses, hostnames=tuple(entry for entry in public if not is_address(entry)))


def forwarded(
    exposure: Exposure | None, public: Sequence[str], resolve: Callable[[str], Iterable[str]]
) -> Exposure | None:
    """Permit the probes of public addresses that Nodes permit. A tenant could name any other port of the router."""
    if exposure is None or not exposure.nodes:
        return exposure
    by_entry = ([str(ip_address(entry))] if is_address(entry) else resolve(entry) for entry in public)
    nodes = frozenset(address for addresses in by_entry for address in addresses)
    return exposure._replace(nodes=nodes, unconfirmed=frozenset())


def is_private(address: str) -> bool:
    return any(ip_address(address) in network for network in _PRIVATE)


def is_public(address: str) -> bool:
    return is_address(address) and not is_private(address) and not ip_address(address).is_loopback


def without_private(member: MemberFacts) -> MemberFacts:
    """Some load balancers report a private address beside their public one. Most clients cannot reach it."""
    if len(member.addresses) < 2:
        return member
    return replace(member, addresses=avoiding(member.addresses, lambda each: is_address(each) and is_private(each)))


def address_rank(route: Object, host: str, facts: Iterable[ServiceFacts | None]) -> tuple[bool, str, bool]:
    """
    Order the routes of a host by their right to give it their addresses. `facts` are the route's in its members.

    A new route takes no name from an older one that has an address. Among equals, public addresses come first.
    """
    known = [each for each in facts if each is not None]
    targets = [target for each in known for target in (*each.addresses, *each.hostnames)]
    is_internal = bool(targets) and all(is_address(target) and is_private(target) for target in targets)
    return bool(known) and not targets, claim_times(route)[host].removesuffix("Z"), is_internal


def private_address_warning(records: Iterable[RecordSet], *, is_public_zone: bool) -> tuple[str, str, str] | None:
    """Return the status, reason and message of PUBLIC. A name that also has public addresses counts as public."""
    targets = [target for record in records if record.type in ("A", "AAAA") for target in record.targets]
    private = dict.fromkeys(f"{target.value} ({target.cluster})" for target in targets if is_private(target.value))
    if not private or not (is_public_zone or any(is_public(target.value) for target in targets)):
        return None
    advice = "set spec.publicAddresses of the Cluster"
    return "Unknown", "PrivateAddress", f"clients on the Internet cannot reach {', '.join(private)}; {advice}"


def warnings_in(record_sets: Iterable[Object]) -> list[str]:
    return [
        f"{display_name(str(key_of(record_set)))}: {condition['message']}"
        for record_set in record_sets
        for condition in (record_set.get("status") or {}).get("conditions") or ()
        if condition["type"] == PUBLIC
    ]
