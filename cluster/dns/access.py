"""
Recursion access control: pods and this host may query any name, other clients only cluster names.

An open resolver can be abused for amplification attacks and exposes internal resolvers.
"""

import socket
from collections.abc import Iterable
from ipaddress import ip_address, ip_network

from cluster.clock import monotonic
from cluster.machinery.memo import MIB, Memo

# Local addresses rarely change, and querying the kernel takes 10 us.
CACHE_TTL = 30.0  # seconds


class Access:
    """Decides which clients may use recursion. `networks` are the pod network and any other allowed CIDRs."""

    def __init__(self, networks: Iterable[str]) -> None:
        self._networks = [ip_network(network) for network in [*networks, "127.0.0.0/8", "::1/128"]]
        self._known: Memo[str, tuple[float, bool]] = Memo("dns_clients", 2 * MIB)

    def may_recurse(self, source: str) -> bool:
        known = self._known.get(source)
        now = monotonic()
        if known is not None and now - known[0] < CACHE_TTL:
            return known[1]
        allowed = self._is_trusted(source)
        self._known.put(source, (now, allowed))
        return allowed

    def _is_trusted(self, source: str) -> bool:
        try:
            address = ip_address(source)
        except ValueError:
            return False
        return any(address in network for network in self._networks) or is_own_address(source)


def is_own_address(address: str) -> bool:
    """Return whether the address is assigned to this host, by trying to bind a socket to it."""
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((address, 0))
        except OSError:
            return False
    return True
