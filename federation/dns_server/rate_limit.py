"""
Response rate limiting for UDP, where a forged source address could direct responses at a victim. Pure.

Responses are counted per network, because a victim shares its link with its neighbours and an attacker can forge every
address in a network.
"""

from collections.abc import Callable
from enum import Enum
from ipaddress import IPv6Address

from cluster.clock import monotonic
from cluster.machinery.memo import MIB, Memo

MAX_NETWORKS = 65_536
_UPPER_56 = ((1 << 128) - 1) ^ ((1 << 72) - 1)


class Admission(Enum):
    ANSWER = 1
    OVER_TCP = 2
    """Send a truncated response. A real client retries over TCP, and a spoofing one never receives it."""
    NOTHING = 3


class RateLimit:
    """Allows `limit` responses per second per network (/24, /56). 0 means unlimited."""

    def __init__(self, limit: int, clock: Callable[[], float] = monotonic) -> None:
        self.limit = limit
        self._clock = clock
        self._second = -1
        self._counts: dict[str, int] = {}
        self._networks: Memo[str, str] = Memo("dns_client_networks", 16 * MIB)

    def admits(self, source: str) -> Admission:
        """Decide how to handle a query. Over the limit, every other query is redirected to TCP."""
        if not self.limit:
            return Admission.ANSWER
        second = int(self._clock())
        if second != self._second or len(self._counts) >= MAX_NETWORKS:
            self._second = second
            self._counts.clear()
        network = self._networks.get(source)
        if network is None:
            network = self._networks.put(source, network_of(source), 100 + 2 * len(source))
        count = self._counts[network] = self._counts.get(network, 0) + 1
        if count <= self.limit:
            return Admission.ANSWER
        return Admission.NOTHING if count % 2 else Admission.OVER_TCP


def network_of(source: str) -> str:
    """Return the key of the network that an address is counted under."""
    if ":" not in source:
        return source.rpartition(".")[0]
    return str(IPv6Address(int(IPv6Address(source.partition("%")[0])) & _UPPER_56))
