"""
The snapshot.storage.k8s.io kinds, which an addon defines, and the annotations and finalizers of their controllers.

Source: kubernetes-csi/external-snapshotter, pkg/utils. An unmodified csi-snapshotter uses the same names.
"""

from cluster.api.resources import Resource
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.machinery.objects import Object

GROUP = "snapshot.storage.k8s.io"
SNAPSHOTS = Resource(GROUP, "v1", "volumesnapshots", "VolumeSnapshot", namespaced=True)
CONTENTS = Resource(GROUP, "v1", "volumesnapshotcontents", "VolumeSnapshotContent", namespaced=False)
CLASSES = Resource(GROUP, "v1", "volumesnapshotclasses", "VolumeSnapshotClass", namespaced=False)

LABEL = "hanse.io/snapshot-controller"
"""On the VolumeSnapshot CRD: "true" enables Hanse's built-in snapshot controller."""

_PREFIX = "snapshot.storage.kubernetes.io"
DEFAULT_CLASS = f"{_PREFIX}/is-default-class"
BEING_DELETED = f"{_PREFIX}/volumesnapshot-being-deleted"
"""On a VolumeSnapshotContent: its VolumeSnapshot is being deleted, so the driver may delete the snapshot data."""
DELETION_SECRET = f"{_PREFIX}/deletion-secret-name", f"{_PREFIX}/deletion-secret-namespace"
BOUND_CONTENT = f"{_PREFIX}/volumesnapshotcontent-bound-protection"
"""The finalizer of a VolumeSnapshotContent, which the driver's sidecar removes."""
BOUND_SNAPSHOT = f"{_PREFIX}/volumesnapshot-bound-protection"
SOURCE_SNAPSHOT = f"{_PREFIX}/volumesnapshot-as-source-protection"
"""VolumeSnapshot finalizers, kept until its content is deleted and until no claim is being restored from it."""
SOURCE_CLAIM = f"{_PREFIX}/pvc-as-source-protection"
"""The finalizer of a claim while it is being snapshotted."""
MANAGED_BY = f"{_PREFIX}/managed-by"
"""Label of a VolumeSnapshotContent whose driver keeps it on one Node: that Node's name."""
FILES_LOST = "hanse.io/files-lost"
"""On the VolumeSnapshotContent of a local volume: why its Node no longer has the files."""


def local_host(content: Object) -> str:
    """Return the hostname of the Node that has a local volume's snapshot, or "" if it has not been taken."""
    handle = (content.get("status") or {}).get("snapshotHandle") or content["spec"]["source"].get("snapshotHandle")
    return str(handle or "").partition("/")[0] if content["spec"]["driver"] == LOCAL_PROVISIONER else ""
