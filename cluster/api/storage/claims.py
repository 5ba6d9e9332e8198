"""Accessors for PersistentVolumeClaims and PersistentVolumes."""

from cluster.api.storage import annotations
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity


def annotation(obj: Object, name: str) -> str | None:
    value = ((obj.get("metadata") or {}).get("annotations") or {}).get(name)
    return None if value is None else str(value)


def nodes_used(volume: Object) -> set[str]:
    """Return the Nodes on which Pods have used a hostPath volume."""
    return set((annotation(volume, annotations.USED_ON) or "").split(",")) - {""}


def class_of_claim(claim: Object) -> str:
    """Return the claim's StorageClass name, which is empty if unset or explicitly empty."""
    return _class_of(claim)


def class_of_volume(volume: Object) -> str:
    return _class_of(volume)


def _class_of(obj: Object) -> str:
    noted = annotation(obj, annotations.STORAGE_CLASS)
    return noted if noted is not None else str((obj.get("spec") or {}).get("storageClassName") or "")


def has_chosen_class(claim: Object) -> bool:
    """Return whether the claim sets a class. An empty string counts: it requests a volume without a class."""
    chosen = (claim.get("spec") or {}).get("storageClassName") is not None
    return chosen or annotation(claim, annotations.STORAGE_CLASS) is not None


def is_shared(claim: Object) -> bool:
    """Return whether the claim has an access mode for many nodes. A local volume still has all its Pods on one."""
    return not {"ReadWriteMany", "ReadOnlyMany"}.isdisjoint(claim["spec"].get("accessModes") or ())


def is_fully_bound(claim: Object) -> bool:
    """Return whether a Pod may use the claim. The phase is ignored because it is written last."""
    named = bool((claim.get("spec") or {}).get("volumeName"))
    return named and annotation(claim, annotations.BIND_COMPLETED) is not None


def is_bound_to(volume: Object, claim: Object) -> bool:
    """
    Return whether the volume's claimRef names this claim.

    A claim's author can set its volumeName and annotations, so only the volume can prove a binding.
    """
    uid = ((volume.get("spec") or {}).get("claimRef") or {}).get("uid")
    return bool(uid) and uid == claim["metadata"].get("uid")


def requested_bytes(claim: Object) -> int:
    requests = ((claim.get("spec") or {}).get("resources") or {}).get("requests") or {}
    return Quantity.parse(requests.get("storage") or 0).value


def capacity_bytes(volume: Object) -> int:
    return Quantity.parse(((volume.get("spec") or {}).get("capacity") or {}).get("storage") or 0).value


def volume_mode(obj: Object) -> str:
    """Return the volume mode of a claim or a volume: `Filesystem` or `Block`."""
    return str((obj.get("spec") or {}).get("volumeMode") or "Filesystem")


def attributes_class(obj: Object) -> str:
    """Name of the VolumeAttributesClass of a claim or a volume, empty for none."""
    return str((obj.get("spec") or {}).get("volumeAttributesClassName") or "")
