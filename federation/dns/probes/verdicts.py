"""Decides from the probers' reports which addresses leave DNS. Pure."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from federation.dns.endpoints import MemberFacts
from federation.dns.probes.targets import Probe
from federation.dns.recordsets import checked_host


def majority_failures(reports: Collection[Mapping[str, str]]) -> dict[str, str]:
    """Return an error for each probe that fails for more than half of the probers. A report has errors by probe."""
    votes = Counter(probe for report in reports for probe in report)
    return {
        probe: min(report[probe] for report in reports if probe in report)
        for probe, count in votes.items()
        if 2 * count > len(reports)
    }


def failed_for(name: str, failed: Iterable[Probe], by_name: Mapping[str, Sequence[MemberFacts]]) -> set[str]:
    """
    Return the addresses whose failed probes count against a name. `by_name` has the members of each name of its object.

    An HTTP probe requests only one host. A failure that a fault of that host explains does not count for others.
    """
    explained = {
        (checked_host(other), member.cluster)
        for other, members in by_name.items()
        for member in members
        if other != name and not all(fault.is_relative for fault in member.faults or ())
    }
    return {probe.address for probe in failed if (probe.host, probe.cluster) not in explained}


def without_failed(members: Sequence[MemberFacts], failed: Collection[str]) -> list[MemberFacts]:
    """
    Remove the failed addresses from the members, but never all IPv4 or all IPv6 addresses that serve.

    If they all fail, the probers are more likely at fault; they may have no IPv6 route, for example.
    """
    working = _families([address for address in _serving(members) if address not in failed])
    removed = {address for address in failed if _families([address]) <= working}
    pruned = [_without(member, removed) for member in members]
    # Some names point to a single member. One that lost an address family would leave such a name without it.
    complete = [
        new if _families(new.all_addresses) == _families(old.all_addresses) else _without(old, old.all_addresses)
        for old, new in zip(members, pruned, strict=True)
    ]
    still_working = _families([address for address in _serving(complete) if address not in failed])
    is_enough = still_working == working and _families(_serving(complete)) == _families(_serving(members))
    return complete if is_enough else pruned


def _serving(members: Sequence[MemberFacts]) -> list[str]:
    return [address for member in members if member.serves for address in member.all_addresses]


def _families(addresses: Collection[str]) -> set[int]:
    return {6 if ":" in address else 4 for address in addresses}


def _without(member: MemberFacts, removed: Collection[str]) -> MemberFacts:
    resolved = tuple(address for address in member.resolved if address not in removed)
    return replace(
        member,
        addresses=tuple(address for address in member.addresses if address not in removed),
        hostnames=member.hostnames if resolved or not member.resolved else (),
        resolved=resolved,
    )
