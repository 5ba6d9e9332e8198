"""
Gives instant copies to the claims that an application creates after its conversion, whatever its manifests say. Pure.

See federation/decisions/0048-protecting-a-namespace.md.
"""

from collections.abc import Iterable

from cluster.api.storage import annotations
from cluster.api.storage.claims import annotation, class_of_claim, has_chosen_class, is_shared, volume_mode
from cluster.api.storage.classes import INSTANT_CLASS, LOCAL_PROVISIONER, default_class
from cluster.api.storage.replicas import wants_replica
from cluster.data.kinds import EXCLUDE
from cluster.machinery.objects import Object, labels_of, name_of

CONVERTED_CLASSES = f"{LOCAL_PROVISIONER}/converted-classes"
"""Annotation of a Namespace, CLASS,CLASS: a new claim that names one of these, or none, gets the class `instant`."""
REPLACED_CLASS = f"{LOCAL_PROVISIONER}/replaced-class"
"""Annotation of a claim of the class `instant`: the class that it had before, or would have got."""
_OTHER_VOLUME = ("volumeName", "selector", "dataSource", "dataSourceRef", "volumeAttributesClassName")
"""A claim with one of these fields needs more than an empty volume."""


def converted_classes(namespace: Object | None) -> set[str]:
    return {name.strip() for name in (annotation(namespace or {}, CONVERTED_CLASSES) or "").split(",")} - {""}


def convert_new_claim(claim: Object, namespace: Object | None, storage_classes: Iterable[Object]) -> None:
    """Give a claim that is being created the class `instant`, if its namespace was converted and that can serve it."""
    if not (converted := converted_classes(namespace)) or not _needs_only_an_empty_volume(claim):
        return
    classes = {name_of(each): each for each in storage_classes}
    is_chosen = has_chosen_class(claim)
    name = class_of_claim(claim) if is_chosen else name_of(default_class(classes.values()) or {})
    if (is_chosen and name not in converted) or name == INSTANT_CLASS or INSTANT_CLASS not in classes:
        return
    if wants_replica(classes.get(name, {})):
        return  # it has instant copies, and would lose its replica
    if is_shared(claim) and classes.get(name, {}).get("provisioner", LOCAL_PROVISIONER) != LOCAL_PROVISIONER:
        return  # its Pods may need different nodes
    claim["spec"]["storageClassName"] = INSTANT_CLASS
    if name:
        claim["metadata"]["annotations"] = {**(claim["metadata"].get("annotations") or {}), REPLACED_CLASS: name}


def _needs_only_an_empty_volume(claim: Object) -> bool:
    """Return False also for the claims that no backup copies at one instant."""
    spec, owners = claim["spec"], claim["metadata"].get("ownerReferences") or ()
    return not (
        any(spec.get(field) for field in _OTHER_VOLUME)
        or annotation(claim, annotations.STORAGE_CLASS) is not None
        or volume_mode(claim) == "Block"
        or "ReadWriteOncePod" in (spec.get("accessModes") or ())
        or labels_of(claim).get(EXCLUDE) == "true"
        or any(owner.get("kind") == "Pod" for owner in owners)
    )
