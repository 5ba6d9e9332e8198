"""
Compute topology hints for kube-proxy: same zone or node, or in proportion to each zone's CPU. Pure.

Source: k8s.io/endpointslice, trafficdist and topologycache.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence

from cluster.controller_manager.endpoints.service_endpoints import Backend
from cluster.machinery.objects import Object, is_ready
from cluster.machinery.quantity import parse_quantity

ZONE = "topology.kubernetes.io/zone"
OVERLOAD = 0.2
"""The fraction by which an endpoint's expected load may exceed its fair share."""
_MODES = ("service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode")
_CONTROL_PLANE = {"node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"}

Shares = Mapping[str, float]
"""Each zone's fraction of the cluster's CPU."""


class NoFairHints(Exception):
    """Zone hints cannot be allocated without overloading an endpoint. The message is upstream's."""


def is_automatic(service: Object) -> bool:
    """Return whether topology-aware routing is enabled. The older annotation takes precedence."""
    annotations = service["metadata"].get("annotations") or {}
    return next((annotations[mode] for mode in _MODES if mode in annotations), "") in ("Auto", "auto")


def distribution_hints(service: Object, backend: Backend) -> Object:
    """Return a ready endpoint's hints for the Service's `trafficDistribution`."""
    distribution = service["spec"].get("trafficDistribution")
    if distribution not in ("PreferClose", "PreferSameZone", "PreferSameNode") or not backend.ready:
        return {}
    hints: Object = {"forZones": [{"name": backend.zone}]} if backend.zone else {}
    if distribution == "PreferSameNode" and backend.node_name:
        hints["forNodes"] = [{"name": backend.node_name}]
    return hints


def shares_of(nodes: Sequence[Object]) -> Shares:
    """Return each zone's CPU share; empty if a Node lacks a zone or CPU, or if there is only one zone."""
    amounts: Counter[str] = Counter()
    for node in nodes:
        labels = node["metadata"].get("labels") or {}
        if _CONTROL_PLANE & labels.keys() or not is_ready(node):
            continue
        amount = float(parse_quantity(((node.get("status") or {}).get("allocatable") or {}).get("cpu") or "0"))
        if not labels.get(ZONE) or not amount:
            return {}
        amounts[labels[ZONE]] += amount  # type: ignore[assignment]  # a Counter adds fractions as well
    return {zone: amount / amounts.total() for zone, amount in amounts.items()} if len(amounts) > 1 else {}


def allocate_zones(backends: Sequence[Backend], shares: Shares, current: Mapping[str, str]) -> dict[str, str]:
    """
    Return the zone hint for each ready address, keeping the current hints if they are balanced enough.

    Args:
        current: The current hints.

    Raises NoFairHints.
    """
    ready = sorted((b for b in backends if b.ready), key=lambda b: b.address)
    least = _minimum_per_zone(len(ready), shares)
    if any(not backend.zone for backend in ready):
        raise NoFairHints("One or more endpoints do not have a zone specified")
    kept = {b.address: current[b.address] for b in ready if current.get(b.address) in shares}
    counts = Counter(kept.values())
    if len(kept) == len(ready) and all(counts[zone] >= least[zone] for zone in shares):
        return kept
    zone_by_address = {backend.address: backend.zone for backend in ready}
    counts = Counter(zone_by_address.values())
    surplus = {zone: counts[zone] - max(shares[zone] * len(ready), least[zone]) for zone in shares}
    while True:
        giving, receiving = max(sorted(surplus), key=surplus.__getitem__), min(sorted(surplus), key=surplus.__getitem__)
        gap = surplus[giving], -surplus[receiving]
        if min(gap) < 0.5 or max(gap) < 1:
            return zone_by_address
        own = [address for address, zone in zone_by_address.items() if zone == giving]
        moved = next((address for address in own if current.get(address) == receiving), own[0])
        zone_by_address[moved] = receiving
        surplus[giving] -= 1
        surplus[receiving] += 1


def _minimum_per_zone(number: int, shares: Shares) -> dict[str, int]:
    """Return the minimum number of endpoints per zone. Raises NoFairHints."""
    if not shares:
        message = "Insufficient Node information: allocatable CPU or zone not specified on one or more nodes"
        raise NoFairHints(message)
    counted = f"({number} endpoints, {len(shares)} zones)"
    if len(shares) > number:
        raise NoFairHints(f"Insufficient number of endpoints {counted}")
    least = {zone: math.ceil(share * number / (1 + OVERLOAD)) for zone, share in shares.items()}
    if sum(least.values()) > number:
        message = "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold"
        raise NoFairHints(f"{message} {counted}")
    return least
