"""
Decide which node holds each LoadBalancer IP. No I/O.

Each address has a Lease that names its holder and is written only when the address moves. A holder renews one heartbeat
Lease for all its addresses and keeps them until that expires. A free address goes to the first node that writes its
Lease. Candidates try in turn, in an order that differs per address.
"""

import hashlib
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from ipaddress import ip_address
from itertools import islice

from cluster.machinery.memo import MIB, Memo
from cluster.machinery.objects import Object, has_condition

BALANCED = "hanse.io/Balanced"
"""Condition of a Service whose address was assigned by the controller manager."""
LEASE_DURATION = 5.0
"""Seconds without a renewal after which a holder is considered failed."""
TURN = 0.2
"""Seconds that each candidate waits for the previous one."""
MAX_CONTENDERS = 16
"""The number of nodes that compete for an address. Only they and the holders receive the holders' heartbeats."""


def balanced_addresses(service: Object) -> tuple[str, ...]:
    """Return the Service's addresses that nodes must hold."""
    status = service.get("status") or {}
    assigned = any(c.get("type") == BALANCED and c.get("status") == "True" for c in status.get("conditions") or ())
    ingress = (status.get("loadBalancer") or {}).get("ingress") or ()
    return tuple(str(entry["ip"]) for entry in ingress if entry.get("ip")) if assigned else ()


def lease_of(address: str) -> str:
    """Return the name of an address's Lease. Colons become dashes, and `fd00::` is written as `fd00::0`."""
    return f"address-{address.replace(':', '-')}{'0' if address.endswith(':') else ''}"


def address_in(lease: str) -> str:
    """Return the address in a Lease name, or an empty string if it is not an address Lease."""
    prefix, _, address = lease.partition("-")
    return str(ip_address(address if "." in address else address.replace("-", ":"))) if prefix == "address" else ""


def eligible_nodes(nodes: Iterable[Object]) -> frozenset[str]:
    """Return the schedulable nodes. A node being drained releases its addresses while it can still serve."""
    return frozenset(
        node["metadata"]["name"]
        for node in nodes
        if not (node.get("spec") or {}).get("unschedulable") and not node["metadata"].get("deletionTimestamp")
    )


def candidates(service: Object, slices: Iterable[Object], eligible: frozenset[str]) -> frozenset[str]:
    """Return the nodes that may hold the address: all eligible ones, or under a Local policy those with endpoints."""
    if (service.get("spec") or {}).get("externalTrafficPolicy") != "Local":
        return eligible
    serving = frozenset(
        endpoint.get("nodeName") or ""
        for endpoint_slice in slices
        for endpoint in endpoint_slice.get("endpoints") or ()
        if (endpoint.get("conditions") or {}).get("ready") is not False
    )
    return serving & eligible or serving


def precedence(nodes: Iterable[Object]) -> list[str]:
    """Return the order in which nodes become contenders: ready ones first, scattered over pools and zones."""

    def rank(node: Object) -> tuple[bool, bytes]:
        return not has_condition(node, "Ready"), hashlib.sha256(node["metadata"]["name"].encode()).digest()

    return [node["metadata"]["name"] for node in sorted(nodes, key=rank)]


def contenders(able: frozenset[str], order: Iterable[str]) -> frozenset[str]:
    """Return the candidates that compete for a free address. `order` is from `precedence`."""
    if len(able) <= MAX_CONTENDERS:
        return able
    return frozenset(islice((name for name in order if name in able), MAX_CONTENDERS))


def candidate_rank(address: str, node: str, others: Collection[str]) -> int:
    """How many candidates come before this node."""
    return sorted({node, *others}, key=lambda name: hashlib.sha256(f"{name}#{address}".encode()).digest()).index(node)


@dataclass(slots=True)
class Heartbeats:
    """Tracks which holders are alive, using the local clock because other nodes' clocks may be wrong."""

    _seen: Memo[str, tuple[str, float]] = field(
        default_factory=lambda: Memo("address_holder_heartbeats", 4 * MIB, expires=False)
    )

    def is_alive(self, node: str, renewed: str, now: float) -> bool:
        """Return whether a node is alive, given its Lease's renewTime. A newly seen Lease counts as just renewed."""
        text, at = self._seen.get(node, (None, 0.0))
        if text != renewed:
            self._seen.put(node, (renewed, now))
            return True
        return now - at < LEASE_DURATION
