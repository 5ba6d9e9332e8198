"""
Build the updates that bind a volume and a claim. Pure; each function returns None if no update is needed.

The order is fixed: volume, volume phase, claim, claim phase. After an interruption at any step, the next sync finds the
same pair and completes the binding.
"""

from cluster.api.storage import annotations
from cluster.api.storage.claims import annotation
from cluster.api.storage.matching import is_claimed_by
from cluster.machinery.objects import Object, copy_object, key_of
from cluster.machinery.quantity import Quantity

PRE_RESIZE_CAPACITY = "volume.alpha.kubernetes.io/pre-resize-capacity"
"""Annotation on a volume that was expanded before its file system."""


def claimed_volume(volume: Object, claim: Object) -> Object | None:
    holder = volume["spec"].get("claimRef") or {}
    namespace, name = key_of(claim)
    uid = claim["metadata"]["uid"]
    prebound = is_claimed_by(volume, claim)
    if prebound and holder.get("uid") == uid:
        return None
    changed = copy_object(volume)
    changed["spec"]["claimRef"] = {
        "kind": "PersistentVolumeClaim",
        "apiVersion": "v1",
        "namespace": namespace,
        "name": name,
        "uid": uid,
        "resourceVersion": claim["metadata"].get("resourceVersion", ""),
    }
    if not prebound:
        changed["metadata"].setdefault("annotations", {})[annotations.BOUND_BY_CONTROLLER] = "yes"
    return changed


def unclaimed_volume(volume: Object) -> Object:
    """Return the volume unbound. A claimRef set by the user keeps its name and loses only its UID."""
    changed = copy_object(volume)
    if annotation(volume, annotations.BOUND_BY_CONTROLLER) is None:
        changed["spec"]["claimRef"].pop("uid", None)
        return changed
    del changed["spec"]["claimRef"]
    del changed["metadata"]["annotations"][annotations.BOUND_BY_CONTROLLER]
    return changed


def migrated_volume(volume: Object, driver: str) -> Object:
    """Return the volume annotated with the CSI driver that it is migrated to."""
    changed = copy_object(volume)
    changed["metadata"].setdefault("annotations", {})[annotations.MIGRATED_TO] = driver
    return changed


def volume_in_phase(volume: Object, phase: str, message: str = "") -> Object | None:
    status = volume.get("status") or {}
    if status.get("phase") == phase:
        return None
    kept = {name: value for name, value in status.items() if name != "message"}
    changed = copy_object(volume)
    changed["status"] = {**kept, "phase": phase, **({"message": message} if message else {})}
    return changed


def bound_claim(claim: Object, volume: Object) -> Object | None:
    name = volume["metadata"]["name"]
    chosen_by_author = claim["spec"].get("volumeName") == name
    if chosen_by_author and annotation(claim, annotations.BIND_COMPLETED) is not None:
        return None
    changed = copy_object(claim)
    noted = changed["metadata"].setdefault("annotations", {})
    noted[annotations.BIND_COMPLETED] = "yes"
    if not chosen_by_author:
        changed["spec"]["volumeName"] = name
        noted[annotations.BOUND_BY_CONTROLLER] = "yes"
    return changed


def claim_in_phase(claim: Object, phase: str, volume: Object | None = None) -> Object | None:
    """Return the claim in a new phase. For Bound, `volume` provides the capacity and access modes."""
    before = claim.get("status") or {}
    status = dict(before)
    status["phase"] = phase
    if volume is None:
        for name in ("accessModes", "capacity", "currentVolumeAttributesClassName"):
            status.pop(name, None)
    else:
        status["accessModes"] = list(volume["spec"].get("accessModes") or ())
        if before.get("phase") != phase:  # later, the file system may be smaller than the volume
            status["capacity"] = _capacity(volume)
            chosen = volume["spec"].get("volumeAttributesClassName")
            if chosen is not None:
                status["currentVolumeAttributesClassName"] = chosen
    return None if status == before else {**copy_object(claim), "status": copy_object(status)}


def _capacity(volume: Object) -> Object:
    capacity = dict(volume["spec"].get("capacity") or {})
    before = annotation(volume, PRE_RESIZE_CAPACITY)
    return {**capacity, "storage": str(Quantity.parse(before))} if before is not None else capacity


def provisioned_claim(claim: Object, provisioner: str) -> Object | None:
    """Return the claim annotated with the provisioner that should create its volume."""
    names = (annotations.STORAGE_PROVISIONER, annotations.BETA_STORAGE_PROVISIONER)
    if all(annotation(claim, name) == provisioner for name in names):
        return None
    changed = copy_object(claim)
    changed["metadata"].setdefault("annotations", {}).update(dict.fromkeys(names, provisioner))
    return changed
