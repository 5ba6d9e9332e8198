"""
The VolumeBinding filter: a Node must reach the Pod's bound volumes and be able to provide the unbound ones.

Pure. Messages are upstream's. Source: kube-scheduler, plugins/volumebinding (FindPodVolumes).
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from cluster.api.node_terms import NodeTerm, node_term
from cluster.api.storage.claims import class_of_claim, requested_bytes
from cluster.api.storage.classes import NO_PROVISIONER
from cluster.api.storage.matching import find_matching_volume
from cluster.machinery.objects import Key, Object
from cluster.machinery.quantity import Quantity
from cluster.scheduler.node_info import NodeInfo
from cluster.scheduler.plugins.claims import Lookup
from cluster.scheduler.plugins.filters import Rejection
from cluster.scheduler.plugins.scores import on_curve
from cluster.scheduler.volumes.capacity import Capacities
from cluster.scheduler.volumes.free_volumes import FreeVolumes
from cluster.scheduler.volumes.pod_claims import PodClaims

_WRONG_NODE = "node(s) didn't match PersistentVolume's node affinity"
_NO_VOLUME = "node(s) didn't find available persistent volumes to bind"
NO_CAPACITY = "node(s) did not have enough free storage"
_VOLUME_MISSING = "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)"


@dataclass(frozen=True, slots=True)
class Supply:
    """The existing volumes, and the capacity for provisioning new ones."""

    volume: Lookup
    storage_class: Lookup
    driver: Lookup
    free: FreeVolumes
    capacities: Capacities


@dataclass(frozen=True, slots=True)
class DelayedClaim:
    """A claim with delayed binding (WaitForFirstConsumer)."""

    claim: Object
    size: int
    candidates: Sequence[Object]
    selected_node: str | None
    provisioner: str
    """Empty if the class has no provisioner."""
    topologies: Sequence[Sequence[tuple[str, frozenset[str]]]]
    """The class's allowedTopologies, of which one term must match. Empty means all Nodes."""
    tracks_capacity: bool
    """Whether the driver publishes its storage capacity."""


class Binding:
    """The VolumeBinding filter for one Pod."""

    def __init__(self, claims: PodClaims, supply: Supply) -> None:
        self._supply = supply
        self._bound = [_reach(supply.volume(Key("", claim["spec"]["volumeName"]))) for claim in claims.bound]
        self._delayed_claim = [_delayed_claim(claim, supply) for claim in claims.late]

    @property
    def matters(self) -> bool:
        """Whether the filter can reject any Node."""
        return bool(self._delayed_claim) or any(terms is None or terms for terms in self._bound)

    def refusal(self, node: NodeInfo, _: Collection[str] = ()) -> Rejection | None:
        reasons = self._bound_volume_conflicts(node)
        if self._delayed_claim:
            chosen = self.choices(node)
            if isinstance(chosen, str):
                reasons = (*reasons, chosen)
        return Rejection("VolumeBinding", reasons, True) if reasons else None

    def _bound_volume_conflicts(self, node: NodeInfo) -> tuple[str, ...]:
        for terms in self._bound:
            if terms is None:
                return (_VOLUME_MISSING,)
            if terms and not any(term.matches("", node.labels) for term in terms):
                return (_WRONG_NODE,)
        return ()

    def choices(self, node: NodeInfo) -> list[tuple[Object, Object | None]] | str:
        """Return each delayed claim with its volume on this Node (None to provision one), or a rejection reason."""
        if any(late.selected_node not in (None, node.name) for late in self._delayed_claim):
            return _NO_VOLUME
        chosen: list[tuple[Object, Object | None]] = []
        taken: set[str] = set()
        for late in self._delayed_claim:
            volume = None
            if late.candidates and late.selected_node is None:
                volume = find_matching_volume(
                    late.claim, late.candidates, node_labels=node.labels, excluded=taken, late_binding=True
                )
            if volume is not None:
                taken.add(volume["metadata"]["name"])
            elif error := self._provisioning_error(late, node.labels):
                return error
            chosen.append((late.claim, volume))
        return chosen

    def score(self, node: NodeInfo, shape: Sequence[tuple[int, int]]) -> int:
        """Rate the share of storage that the claims use: of existing volumes if any match, or else of free space."""
        choices = self.choices(node)
        if isinstance(choices, str):
            return 0
        requested, capacity = Counter[str](), Counter[str]()
        is_static = any(volume is not None for _, volume in choices)
        for late, (_, volume) in zip(self._delayed_claim, choices, strict=True):
            name = class_of_claim(late.claim)
            if volume is not None:
                capacity[name] += Quantity.parse(volume["spec"]["capacity"]["storage"]).value
            elif late.tracks_capacity and not is_static:
                capacity[name] = max(self._supply.capacities.free_bytes(name, late.size, node.labels))
            else:
                continue
            requested[name] += late.size
        points = [on_curve(shape, 100 * size // max(capacity[name], size, 1)) for name, size in requested.items()]
        return round(sum(points) / len(points)) if points else 0

    def _provisioning_error(self, late: DelayedClaim, labels: Mapping[str, str]) -> str:
        if not late.provisioner:
            return _NO_VOLUME
        if late.topologies and not any(
            term and all(labels.get(label) in values for label, values in term) for term in late.topologies
        ):
            return _NO_VOLUME
        if late.tracks_capacity and not self._supply.capacities.has_capacity(
            class_of_claim(late.claim), late.size, labels
        ):
            return NO_CAPACITY
        return ""


def _reach(volume: Object | None) -> tuple[NodeTerm, ...] | None:
    """Return a volume's node affinity terms (empty for all Nodes), or None if the volume does not exist."""
    if volume is None:
        return None
    required = (volume["spec"].get("nodeAffinity") or {}).get("required") or {}
    return tuple(map(node_term, required.get("nodeSelectorTerms") or ()))


def _delayed_claim(claim: Object, supply: Supply) -> DelayedClaim:
    storage_class = supply.storage_class(Key("", class_of_claim(claim))) or {}
    provisioner = str(storage_class.get("provisioner") or "")
    driver = supply.driver(Key("", provisioner))
    return DelayedClaim(
        claim,
        requested_bytes(claim),
        supply.free.candidates(claim),
        supply.free.selected_node(claim),
        "" if provisioner == NO_PROVISIONER else provisioner,
        [
            [(e["key"], frozenset(e.get("values") or ())) for e in term.get("matchLabelExpressions") or ()]
            for term in storage_class.get("allowedTopologies") or ()
        ],
        bool(((driver or {}).get("spec") or {}).get("storageCapacity")),
    )
