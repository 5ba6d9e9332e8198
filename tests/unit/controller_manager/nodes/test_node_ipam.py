"""Pod CIDR allocation never gives two Nodes the same range."""

import pytest

from cluster.controller_manager.nodes.node_ipam import RangeExhausted, Ranges


def test_the_lowest_free_range_is_given_first() -> None:
    ranges = Ranges("10.244.0.0/16", 24)
    ranges.occupy("a", ["10.244.0.0/24"])

    assert ranges.allocate("b") == "10.244.1.0/24"


def test_stale_node_keeps_its_allocated_range() -> None:
    ranges = Ranges("10.244.0.0/16", 24)

    assert ranges.allocate("a") == ranges.allocate("a") == "10.244.0.0/24"
    assert ranges.allocate("b") == "10.244.1.0/24"


def test_released_range_is_reused() -> None:
    ranges = Ranges("10.244.0.0/16", 24)
    ranges.allocate("a")
    ranges.release("a")

    assert ranges.allocate("b") == "10.244.0.0/24"


def test_exhausted_network_error_includes_its_size() -> None:
    ranges = Ranges("10.244.0.0/23", 24)
    ranges.allocate("a")
    ranges.allocate("b")

    with pytest.raises(RangeExhausted, match="holds 2 of /24"):
        ranges.allocate("c")


def test_range_of_the_other_family_is_ignored() -> None:
    ranges = Ranges("fd00:10:244::/56", 64)
    ranges.occupy("a", ["10.244.0.0/24", "fd00:10:244::/64"])

    assert ranges.allocate("b") == "fd00:10:244:1::/64"
