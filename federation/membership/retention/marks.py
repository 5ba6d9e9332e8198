"""
The label and annotations of an object that the federation retains in a member instead of deleting it. Pure.

A retained object is no longer managed. It is reused if its template is placed in the member again.
"""

from cluster.clock import utc_now
from cluster.data.applications.operated_claims import owner_annotation
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time

MANAGED = "federation.hanse.io/managed"
RETAINED = "federation.hanse.io/retained"
"""Label, set to "true"."""
REASON, SINCE = "federation.hanse.io/retained-reason", "federation.hanse.io/retained-since"
MOVED = "federation.hanse.io/moved"
"""Label of an object that a move has left behind. The next move to its cluster replaces it."""
CREATED_FOR = "federation.hanse.io/created-for"
"""Annotation of an operator's claim, which names a deleted custom resource. Unlike RETAINED, it stays on reuse."""
CLAIM, NAMESPACE = ("", "PersistentVolumeClaim"), ("", "Namespace")
DEFINITION = ("apiextensions.k8s.io", "CustomResourceDefinition")
DATA_KINDS = frozenset(
    {
        CLAIM,
        ("", "PersistentVolume"),
        ("snapshot.storage.k8s.io", "VolumeSnapshot"),
        ("snapshot.storage.k8s.io", "VolumeSnapshotContent"),
    }
)
"""Kinds whose deletion destroys stored data."""
RETAINABLE_KINDS = DATA_KINDS | {NAMESPACE, DEFINITION}


def is_managed(obj: Object) -> bool:
    return (obj["metadata"].get("labels") or {}).get(MANAGED) == "true"


def is_retained(obj: Object) -> bool:
    return (obj["metadata"].get("labels") or {}).get(RETAINED) == "true"


def was_federated(obj: Object) -> bool:
    """Return whether an object remains from a federated one."""
    return is_retained(obj) or CREATED_FOR in (obj["metadata"].get("annotations") or {})


def is_left_behind(obj: Object) -> bool:
    return MOVED in (obj["metadata"].get("labels") or {}) and not is_managed(obj)


def retain_patch(obj: Object, reason: str) -> Object:
    """Return the JSON merge patch that marks the object as retained."""
    annotations = {REASON: reason, SINCE: format_time(utc_now())}
    labels = {MANAGED: None, RETAINED: "true"}
    return {"metadata": {"uid": obj["metadata"]["uid"], "labels": labels, "annotations": annotations}}


def detach_patch(claim: Object, reason: str, references: list[Object]) -> Object:
    """Return the patch that retains a claim with only these owners. A later restore must know whose it was."""
    metadata = retain_patch(claim, reason)["metadata"]
    annotations = metadata["annotations"] | owner_annotation(claim)
    return {"metadata": {**metadata, "annotations": annotations, "ownerReferences": references or None}}


def reuse_patch(obj: Object) -> Object:
    """Return the JSON merge patch that removes the marks."""
    marks = {"labels": {RETAINED: None}, "annotations": {REASON: None, SINCE: None}}
    return {"metadata": {"uid": obj["metadata"]["uid"], **marks}}
