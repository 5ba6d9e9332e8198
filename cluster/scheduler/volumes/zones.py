"""
The VolumeZone filter: a volume with zone labels is reachable only from Nodes in those zones.

Pure. Source: kube-scheduler, plugins/volumezone.
"""

from collections.abc import Collection, Iterable

from cluster.machinery.objects import Object
from cluster.scheduler.node_info import REGION_LABEL, ZONE_LABEL, NodeInfo
from cluster.scheduler.plugins.filters import Rejection

_NO_ZONE = Rejection("VolumeZone", ("node(s) had no available volume zone",), True)
_CURRENT = {
    "failure-domain.beta.kubernetes.io/zone": ZONE_LABEL,
    "failure-domain.beta.kubernetes.io/region": REGION_LABEL,
    ZONE_LABEL: ZONE_LABEL,
    REGION_LABEL: REGION_LABEL,
}
"""Topology labels, each mapped to its current name."""


def _zones(value: str) -> frozenset[str]:
    """Split a label value on `__`. A malformed value gives an empty set and is ignored."""
    zones = [zone.strip() for zone in value.split("__")]
    return frozenset(zones) if all(zones) else frozenset()


class Zones:
    """The VolumeZone filter for one Pod."""

    def __init__(self, volumes: Iterable[Object]) -> None:
        self._places = [
            (label, zones)
            for volume in volumes
            for label, value in (volume["metadata"].get("labels") or {}).items()
            if label in _CURRENT and (zones := _zones(str(value)))
        ]

    @property
    def matters(self) -> bool:
        return bool(self._places)

    def refusal(self, node: NodeInfo, _: Collection[str] = ()) -> Rejection | None:
        labels = node.labels
        if not any(label in labels for label in _CURRENT):
            return None  # the cluster has no zones
        for label, zones in self._places:
            if labels.get(label, labels.get(_CURRENT[label])) not in zones:
                return _NO_ZONE
        return None
