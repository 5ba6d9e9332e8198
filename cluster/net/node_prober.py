"""
Detect unreachable nodes long before the API does, so that their Pods get no new connections.

Nodes are probed on the kubelet port, and a refused connection counts as reachable. A node that has never responded, for
example behind a firewall, is never marked unreachable. Used by kube-proxy and the ingress controller.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from enum import Enum, auto
from typing import Any

from cluster.net.node_addresses import node_ips

log = logging.getLogger(__name__)

PROBE_INTERVAL = 1.0  # seconds
PROBE_TIMEOUT = 1.0  # seconds for a node to respond
FAILURE_THRESHOLD = 3
"""Consecutive failed probes after which a node is unreachable."""
MAX_PROBE_RATE = 20.0  # probes per second for all nodes together
KUBELET_PORT = 10250


class Answer(Enum):
    ACCEPTED = auto()
    REFUSED = auto()
    NONE = auto()


class NodeProber:
    """
    Args:
        addresses: Returns the addresses of all other nodes, by name.
        changed: Called with the nodes that became unreachable or reachable again.
        answers: Probes one address and returns whether it responded.
    """

    def __init__(
        self,
        addresses: Callable[[], Mapping[str, str]],
        changed: Callable[[Collection[str]], None],
        responses: Callable[[str], Awaitable[bool]] | None = None,
    ) -> None:
        self._addresses, self._changed = addresses, changed
        self._answers = responses or is_reachable
        self._missed: dict[str, int] = {}
        """Consecutive failed probes of each node that has ever responded."""
        self.silent: frozenset[str] = frozenset()

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            known = self._addresses()
            _, responses = await asyncio.gather(
                asyncio.sleep(max(PROBE_INTERVAL, len(known) / MAX_PROBE_RATE)),
                asyncio.gather(*(self._answers(address) for address in known.values())),
            )
            self.record_results(dict(zip(known, responses, strict=True)))

    def record_results(self, responses: Mapping[str, bool]) -> None:
        """Record the results of one round of probes."""
        self._missed = {
            node: 0 if answered else self._missed[node] + 1
            for node, answered in responses.items()
            if answered or node in self._missed
        }
        silent = frozenset(node for node, missed in self._missed.items() if missed >= FAILURE_THRESHOLD)
        if changed := silent ^ self.silent:
            log.warning("unreachable nodes: %s", ", ".join(sorted(silent)) or "none")
            self.silent = silent
            self._changed(changed)


async def probe(address: str, port: int = KUBELET_PORT) -> Answer:
    try:
        async with asyncio.timeout(PROBE_TIMEOUT):
            _, writer = await asyncio.open_connection(address, port)
    except ConnectionRefusedError:
        return Answer.REFUSED
    except (OSError, TimeoutError):
        return Answer.NONE
    writer.close()
    return Answer.ACCEPTED


async def is_reachable(address: str, port: int = KUBELET_PORT) -> bool:
    return await probe(address, port) is not Answer.NONE


def addresses_of_others(nodes: Iterable[Any], own_name: str) -> dict[str, str]:
    """Return the InternalIP of every other node, by name."""
    return {
        node["metadata"]["name"]: address
        for node in nodes
        if node["metadata"]["name"] != own_name
        for address in node_ips(node)[:1]
    }
