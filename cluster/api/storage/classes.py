"""StorageClass helpers, including the choice of the default class."""

from collections.abc import Iterable

from cluster.api import resources
from cluster.api.storage import annotations
from cluster.machinery.objects import Object, newest

STORAGE_CLASSES = resources.named("storageclasses.storage.k8s.io")
LOCAL_PROVISIONER = "local.hanse.io"
"""Hanse's provisioner, whose volumes are directories on Nodes. A CSIDriver of this name informs the scheduler."""
LOCAL_CLASS = "local"
INSTANT_CLASS = "instant"
"""The built-in StorageClass whose volumes have instant copies."""
REPLICATED_CLASS = "replicated"
"""The built-in StorageClass whose volumes also have a replica on another node."""
BUILT_IN_CLASSES = (LOCAL_CLASS, INSTANT_CLASS, REPLICATED_CLASS)
LOCAL_IMAGE = "disk.img"
"""The name of the disk image file in the directory of a disk-backed local volume."""
LOCAL_SUBVOLUME = "subvolume"
"""The name of the link to the files in the directory of a local volume on Btrfs."""
LOCAL_REMOVED = ".removed"
"""A file beside a node's volumes, with the names of the latest that were deleted from this disk."""
BOOTSTRAPPED = {"kubernetes.io/bootstrapping": "storage-defaults"}
"""Labels of built-in objects, which are not copied to other clusters."""
NO_PROVISIONER = "kubernetes.io/no-provisioner"
"""The provisioner of classes whose volumes are created manually."""


def local_class(name: str, **parameters: str) -> Object:
    """Return a built-in class of Hanse's provisioner."""
    return {
        "apiVersion": STORAGE_CLASSES.api_version,
        "kind": STORAGE_CLASSES.kind,
        "metadata": {"name": name, "labels": dict(BOOTSTRAPPED)},
        "provisioner": LOCAL_PROVISIONER,
        **({"parameters": parameters} if parameters else {}),
        "volumeBindingMode": "WaitForFirstConsumer",
        "reclaimPolicy": "Delete",
        "allowVolumeExpansion": True,
    }


def binds_late(storage_class: Object | None) -> bool:
    """Return whether the class delays binding until a Pod is scheduled."""
    return (storage_class or {}).get("volumeBindingMode") == "WaitForFirstConsumer"


def is_default_class(storage_class: Object) -> bool:
    noted = (storage_class.get("metadata") or {}).get("annotations") or {}
    return any(noted.get(name) == "true" for name in (annotations.DEFAULT_CLASS, annotations.BETA_DEFAULT_CLASS))


def default_class(classes: Iterable[Object]) -> Object | None:
    """Return the newest class that is marked as the default."""
    return newest(filter(is_default_class, classes))
