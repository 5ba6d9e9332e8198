"""Describe the resources that cost money while they exist. Pure."""

from collections import Counter
from collections.abc import Iterable

_BILLED = {
    "machine": ("machine with its disks", "machines with their disks"),
    "load-balancer": ("load balancer", "load balancers"),
    "nat": ("NAT gateway", "NAT gateways"),
    "address": ("public address", "public addresses"),
}


def billed_resources(names: Iterable[str]) -> str:
    """Return the number of resources of each billed kind, or "" if there are none."""
    counts = Counter(name.partition("/")[0].removeprefix("nat-") for name in names)
    return ", ".join(f"{counts[kind]} {words[counts[kind] > 1]}" for kind, words in _BILLED.items() if counts[kind])
