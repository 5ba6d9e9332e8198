from ipaddress import IPv6Address
from typing import Any

import pytest

from cluster.kube_proxy.announced_address import arp_announcement, neighbour_advertisement
from cluster.kube_proxy.load_balancer.address_claims import advertiser_of, sender_of
from cluster.kube_proxy.load_balancer.ownership import (
    LEASE_DURATION,
    Heartbeats,
    address_in,
    candidate_rank,
    candidates,
    eligible_nodes,
    lease_of,
)
from cluster.machinery.names import dns_subdomain


def endpoint(node: str, ready: bool) -> dict[str, Any]:
    return {"nodeName": node, "conditions": {"ready": ready}}


@pytest.mark.parametrize(
    ("policy", "willing", "able"),
    [
        ("Cluster", {"n1", "n2", "n3"}, {"n1", "n2", "n3"}),
        # An unready Pod does not disqualify a node that also has a ready one.
        ("Local", {"n1", "n2", "n3"}, {"n1", "n2"}),
        ("Local", {"n2", "n3"}, {"n2"}),
        ("Local", {"n3"}, {"n1", "n2"}),  # a drained node is better than none
    ],
)
def test_candidate_nodes_for_an_address(policy: str, willing: set[str], able: set[str]) -> None:
    slices = [{"endpoints": [endpoint("n1", False), endpoint("n1", True), endpoint("n2", True), endpoint("n3", False)]}]
    assert candidates({"spec": {"externalTrafficPolicy": policy}}, slices, frozenset(willing)) == able


def test_drained_node_is_not_eligible() -> None:
    nodes = [{"metadata": {"name": "n1"}}, {"metadata": {"name": "n2"}, "spec": {"unschedulable": True}}]
    assert eligible_nodes(nodes) == {"n1"}


def test_addresses_are_spread_over_the_nodes() -> None:
    nodes = [f"n{number}" for number in range(5)]
    first = [node for last in range(50) for node in nodes if candidate_rank(f"192.0.2.{last}", node, nodes) == 0]
    assert len(first) == 50
    assert set(first) == set(nodes)


def test_holder_is_alive_while_its_lease_changes_by_local_clock() -> None:
    heartbeats = Heartbeats()
    assert heartbeats.is_alive("n1", "long ago", 100.0)
    assert heartbeats.is_alive("n1", "long ago", 100.0 + LEASE_DURATION - 0.1)
    assert not heartbeats.is_alive("n1", "long ago", 100.0 + LEASE_DURATION)
    assert heartbeats.is_alive("n1", "a bit later", 100.0 + LEASE_DURATION)


def test_announcement_round_trips() -> None:
    assert sender_of(arp_announcement(b"\x02\0\0\0\0\x07", bytes([192, 0, 2, 50]))) == (
        "192.0.2.50",
        "02:00:00:00:00:07",
    )
    assert sender_of(b"short") == ("", "")
    reported = neighbour_advertisement(b"\x02\0\0\0\0\x07", IPv6Address("fd00::50").packed)
    assert advertiser_of(reported[54:]) == ("fd00::50", "02:00:00:00:00:07")
    assert advertiser_of(b"short") == ("", "")


@pytest.mark.parametrize("address", ["192.0.2.7", "fd00::50", "fd00:1::", "2001:db8:1:2:3:4:5:6"])
def test_every_address_has_a_lease(address: str) -> None:
    name = lease_of(address)
    assert dns_subdomain(name) == []
    assert address_in(name) == address


def test_other_leases_have_no_address() -> None:
    assert address_in("balancer-n1") == ""
