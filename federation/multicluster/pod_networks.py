"""
Finds the Pod addresses of one cluster that mean something else in another, because their Pod networks overlap. Pure.

A cluster's Pod network is the union of its Nodes' Pod CIDRs.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Network, IPv6Network, collapse_addresses, ip_address, ip_network

from cluster.machinery.objects import Object

Network = IPv4Network | IPv6Network


@dataclass(frozen=True, slots=True)
class PodNetwork:
    label: str
    """The value of the cluster's network label, or an empty string."""
    ranges: tuple[Network, ...]


def pod_cidrs(node: Object) -> list[str]:
    spec = node.get("spec") or {}
    return [cidr for cidr in spec.get("podCIDRs") or [spec.get("podCIDR")] if cidr]


def ranges_of(nodes: Iterable[Object]) -> tuple[Network, ...]:
    networks = [ip_network(cidr, strict=False) for node in nodes for cidr in pod_cidrs(node)]
    return (
        *collapse_addresses(network for network in networks if isinstance(network, IPv4Network)),
        *collapse_addresses(network for network in networks if isinstance(network, IPv6Network)),
    )


class PodNetworks:
    """The Pod networks of the members, by cluster name."""

    def __init__(self, by_cluster: Mapping[str, PodNetwork]) -> None:
        self.by_cluster = by_cluster
        self._between: dict[tuple[str, str], tuple[Network, ...]] = {}
        self._among_peers: dict[str, tuple[Network, ...]] = {}

    def is_ambiguous(self, address: str, exporter: str, importer: str) -> bool:
        """Return whether traffic from the importer to the exporter's address could reach another cluster's Pod."""
        if exporter == importer:
            return False
        ranges = (*self._ambiguous_with(exporter, importer), *self._ambiguous_with_peers(exporter))
        return any(ip_address(address) in network for network in ranges)

    def is_routed(self, exporter: str, importer: str) -> bool:
        """Return whether both clusters are labelled with one network, in which the exporter's Pod network is unique."""
        own, other = self.by_cluster.get(exporter), self.by_cluster.get(importer)
        if own is None or other is None or not own.label or own.label != other.label:
            return False
        return set(own.ranges).isdisjoint(self._ambiguous_with_peers(exporter))

    def _ambiguous_with_peers(self, exporter: str) -> tuple[Network, ...]:
        """No network can route a range to the exporter if another cluster with the same label also uses it."""
        if exporter not in self._among_peers and exporter in self.by_cluster:
            label = self.by_cluster[exporter].label
            peers = [name for name, other in self.by_cluster.items() if name != exporter and other.label == label]
            ranges = {network for peer in peers for network in self._ambiguous_with(exporter, peer)}
            self._among_peers[exporter] = tuple(ranges)
        return self._among_peers.get(exporter, ())

    def _ambiguous_with(self, exporter: str, other: str) -> tuple[Network, ...]:
        """Return the other cluster's ranges, and all of the exporter's in each IP family in which the two overlap."""
        if (exporter, other) not in self._between:
            own, foreign = self._ranges(exporter), self._ranges(other)
            families = {first.version for first in own for second in foreign if _overlap(first, second)}
            self._between[exporter, other] = (*foreign, *(network for network in own if network.version in families))
        return self._between[exporter, other]

    def _ranges(self, cluster: str) -> tuple[Network, ...]:
        return self.by_cluster[cluster].ranges if cluster in self.by_cluster else ()


def _overlap(first: Network, second: Network) -> bool:
    return first.network_address in second or second.network_address in first
