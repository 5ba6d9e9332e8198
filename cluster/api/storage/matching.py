"""
Match claims to volumes. The binder and the scheduler share these rules.

Source: k8s.io/component-helpers, storage/volume/pv_helpers.go; kube-controller-manager,
pkg/controller/volume/persistentvolume.
"""

from collections.abc import Container, Iterable, Mapping

from cluster.api.node_terms import node_term
from cluster.api.storage.claims import (
    attributes_class,
    capacity_bytes,
    class_of_claim,
    class_of_volume,
    requested_bytes,
    volume_mode,
)
from cluster.api.storage.cloud_volumes import with_legacy_topology_labels
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Object, key_of


def find_matching_volume(
    claim: Object,
    volumes: Iterable[Object],
    *,
    node_labels: Mapping[str, str] | None = None,
    excluded: Container[str] = (),
    late_binding: bool = False,
) -> Object | None:
    """
    Return the volume that is pre-bound to the claim, or else the smallest matching available volume.

    Args:
        node_labels: Set by the scheduler: match only volumes that this Node can reach and that have the requested
            access modes. The binder instead filters `volumes` with `by_access_modes`.
        excluded: The names of volumes that are about to be bound to other claims.
        late_binding: Match only a pre-bound volume, because the scheduler chooses among the available ones.
    """
    best: tuple[int, Object] | None = None
    wanted, wanted_class = requested_bytes(claim), class_of_claim(claim)
    selecting = claim["spec"].get("selector")
    selector = selector_of(selecting) if selecting is not None else None
    for volume in volumes:
        metadata = volume["metadata"]
        own = is_claimed_by(volume, claim)
        if metadata["name"] in excluded or metadata.get("deletionTimestamp") or (is_claimed(volume) and not own):
            continue
        size = capacity_bytes(volume)
        if size < wanted or volume_mode(volume) != volume_mode(claim):
            continue
        if attributes_class(volume) != attributes_class(claim):
            continue
        if own:
            return volume if node_labels is None or volume_reaches_node(volume, node_labels) else None
        if late_binding and node_labels is None:
            continue
        if (volume.get("status") or {}).get("phase") != "Available" or class_of_volume(volume) != wanted_class:
            continue
        if selector is not None and not selector.matches(metadata.get("labels")):
            continue
        if best is not None and best[0] <= size:
            continue
        if node_labels is None or (has_access_modes(volume, claim) and volume_reaches_node(volume, node_labels)):
            best = (size, volume)
    return best[1] if best is not None else None


def by_access_modes(claim: Object, volumes: Iterable[Object]) -> list[list[Object]]:
    """Group the volumes that support the claim's access modes by their sets of modes, smallest set first."""
    groups: dict[frozenset[str], list[Object]] = {}
    for volume in volumes:
        if has_access_modes(volume, claim):
            groups.setdefault(frozenset(volume["spec"].get("accessModes") or ()), []).append(volume)
    return [groups[modes] for modes in sorted(groups, key=lambda modes: (len(modes), sorted(modes)))]


def volume_mismatch(volume: Object, claim: Object) -> str:
    """Return upstream's message for why a claim cannot bind the volume it names, or an empty string."""
    if volume["metadata"].get("deletionTimestamp"):
        return f'the volume is marked for deletion "{volume["metadata"]["name"]}"'
    if capacity_bytes(volume) < requested_bytes(claim):
        return "requested PV is too small"
    if class_of_volume(volume) != class_of_claim(claim):
        return "storageClassName does not match"
    if attributes_class(volume) != attributes_class(claim):
        return "volumeAttributesClassName does not match"
    if volume_mode(volume) != volume_mode(claim):
        return "incompatible volumeMode"
    return "" if has_access_modes(volume, claim) else "incompatible accessMode"


def has_access_modes(volume: Object, claim: Object) -> bool:
    return set(claim["spec"].get("accessModes") or ()) <= set(volume["spec"].get("accessModes") or ())


def is_claimed(volume: Object) -> bool:
    return volume["spec"].get("claimRef") is not None


def is_claimed_by(volume: Object, claim: Object) -> bool:
    """Return whether the volume is bound to this claim, or pre-bound to its name without a UID."""
    holder = volume["spec"].get("claimRef")
    if holder is None or (holder.get("namespace") or "", holder.get("name")) != key_of(claim):
        return False
    return not holder.get("uid") or holder["uid"] == claim["metadata"].get("uid")


def volume_reaches_node(volume: Object, node_labels: Mapping[str, str]) -> bool:
    """Whether the volume's node affinity lets Pods on a Node with these labels use it."""
    required = (volume["spec"].get("nodeAffinity") or {}).get("required")
    if required is None:
        return True
    node_labels = with_legacy_topology_labels(volume, node_labels)
    return any(node_term(term).matches("", node_labels) for term in required.get("nodeSelectorTerms") or ())
