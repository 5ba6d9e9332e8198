"""
Delete conntrack entries for removed UDP backends.

A UDP client that keeps its source port would otherwise keep sending to the old backend. TCP clients detect this
themselves.
"""

from collections.abc import Iterable
from typing import NamedTuple

from cluster.kube_proxy.conntrack import Flow, delete_flows, tracked_flows
from cluster.kube_proxy.services import Backend
from cluster.net.families import IPV4, Family


class Stale(NamedTuple):
    """Selects flows to (destination, port) that none of `backends` serves. An empty destination matches any."""

    destination: str
    port: int
    backends: frozenset[Backend]


def choose_stale(flows: Iterable[Flow], stale: Iterable[Stale]) -> list[Flow]:
    """Return the UDP flows whose backend no longer belongs to their frontend."""
    wanted = {(s.destination, s.port): s.backends for s in stale}
    chosen = []
    for flow in flows:
        if flow.protocol != "udp":
            continue
        backends = wanted.get((flow.destination, flow.port))
        if backends is None:
            backends = wanted.get(("", flow.port))
        if backends is not None and flow.reply_source not in backends:
            chosen.append(flow)
    return chosen


def delete_stale_flows(stale: Iterable[Stale], family: Family = IPV4) -> int:
    """Delete the stale flows and return their number. Raises OSError if flows cannot be listed."""
    flows = choose_stale(tracked_flows(family), stale)
    delete_flows(flows)
    return len(flows)
