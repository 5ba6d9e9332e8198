"""
Build the VolumeSnapshotContent for a VolumeSnapshot, and derive the snapshot's status from it. Pure.

Source: kubernetes-csi/external-snapshotter, pkg/common-controller/snapshot_controller.go.
"""

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime

from cluster.api.storage import snapshots as kinds
from cluster.api.storage.claims import annotation, volume_mode
from cluster.api.storage.classes import LOCAL_PROVISIONER
from cluster.api.storage.cloud_volumes import as_csi
from cluster.api.storage.local_volumes import is_local
from cluster.machinery.objects import Object, key_of
from cluster.machinery.quantity import BINARY_SI, Quantity

_SECRET = "csi.storage.k8s.io/snapshotter-secret-name", "csi.storage.k8s.io/snapshotter-secret-namespace"


class SnapshotError(Exception):
    """The snapshot cannot be taken now. The message says why; the controller retries after a change."""


def source_claim(snapshot: Object) -> str:
    """Return the name of the source claim, or "" for a pre-provisioned snapshot."""
    return str(snapshot["spec"]["source"].get("persistentVolumeClaimName") or "")


def content_name(snapshot: Object) -> str:
    requested_name = snapshot["spec"]["source"].get("volumeSnapshotContentName")
    return str(requested_name) if requested_name else f"snapcontent-{snapshot['metadata']['uid']}"


def driver_of(volume: Object) -> str:
    """Return the driver that can snapshot the volume. Raises SnapshotError."""
    if is_local(volume):
        return LOCAL_PROVISIONER
    if csi := as_csi(volume)["spec"].get("csi"):
        return str(csi["driver"])
    name = volume["metadata"]["name"]
    raise SnapshotError(
        f"volume {name} does not support snapshots: it is neither a CSI volume nor of the class `local`"
    )


def class_for(snapshot: Object, driver: str, classes: Iterable[Object]) -> Object:
    """Return the snapshot's named class, or the driver's default class. Raises SnapshotError."""
    by_name = {snapshot_class["metadata"]["name"]: snapshot_class for snapshot_class in classes}
    wanted = snapshot["spec"].get("volumeSnapshotClassName")
    if wanted:
        if wanted not in by_name:
            raise SnapshotError(f'volumesnapshotclass.snapshot.storage.k8s.io "{wanted}" not found')
        if by_name[wanted]["driver"] != driver:
            text = f"it is for driver {by_name[wanted]['driver']}, but the volume uses {driver}"
            raise SnapshotError(f"VolumeSnapshotClass {wanted} does not match: {text}")
        return by_name[wanted]
    marked = [
        snapshot_class
        for snapshot_class in by_name.values()
        if annotation(snapshot_class, kinds.DEFAULT_CLASS) == "true"
    ]
    fitting = [snapshot_class for snapshot_class in marked if snapshot_class["driver"] == driver]
    if len(fitting) != 1:
        names = ", ".join(sorted(snapshot_class["metadata"]["name"] for snapshot_class in fitting)) or "none"
        raise SnapshotError(f"driver {driver} needs exactly one default VolumeSnapshotClass, found {names}")
    return fitting[0]


def new_content(snapshot: Object, volume: Object, snapshot_class: Object) -> Object:
    """Build the VolumeSnapshotContent that requests a snapshot from the driver. Raises SnapshotError."""
    driver, mode = driver_of(volume), volume_mode(volume)
    handle = (
        volume["metadata"]["name"] if driver == LOCAL_PROVISIONER else as_csi(volume)["spec"]["csi"]["volumeHandle"]
    )
    name = content_name(snapshot)
    namespace, snapshot_name = key_of(snapshot)
    secret = _deletion_secret(snapshot_class.get("parameters") or {}, snapshot, name)
    return {
        "apiVersion": kinds.CONTENTS.api_version,
        "kind": kinds.CONTENTS.kind,
        "metadata": {"name": name, "finalizers": [kinds.BOUND_CONTENT], "annotations": secret},
        "spec": {
            "deletionPolicy": snapshot_class["deletionPolicy"],
            "driver": driver,
            "source": {"volumeHandle": handle},
            "sourceVolumeMode": mode,
            "volumeSnapshotClassName": snapshot_class["metadata"]["name"],
            "volumeSnapshotRef": {
                "apiVersion": kinds.SNAPSHOTS.api_version,
                "kind": kinds.SNAPSHOTS.kind,
                "namespace": namespace,
                "name": snapshot_name,
                "uid": snapshot["metadata"]["uid"],
                "resourceVersion": snapshot["metadata"]["resourceVersion"],
            },
        },
    }


def _deletion_secret(parameters: Mapping[str, str], snapshot: Object, content: str) -> dict[str, str]:
    """Return annotations that name the driver's Secret, for use after the class is deleted."""
    parts = [parameters.get(name, "") for name in _SECRET]
    if not any(parts):
        return {}
    if not all(parts):
        raise SnapshotError(f"a VolumeSnapshotClass must set both {' and '.join(_SECRET)}, or neither")
    namespace, name = key_of(snapshot)
    values = {"volumesnapshotcontent.name": content, "volumesnapshot.namespace": namespace, "volumesnapshot.name": name}
    for key, value in values.items():
        parts = [text.replace(f"${{{key}}}", value) for text in parts]
    return dict(zip(kinds.DELETION_SECRET, parts, strict=True))


def is_bound(content: Object, snapshot: Object) -> bool:
    """Return whether the content references this snapshot, by UID or (if pre-bound) by name."""
    snapshot_ref = content["spec"]["volumeSnapshotRef"]
    same = (snapshot_ref.get("namespace") or "", snapshot_ref.get("name")) == key_of(snapshot)
    return same and (snapshot_ref.get("uid") or snapshot["metadata"]["uid"]) == snapshot["metadata"]["uid"]


def snapshot_status(content: Object) -> Object:
    """Return a VolumeSnapshot's status, derived from its content."""
    content_status = content.get("status") or {}
    status: Object = {
        "boundVolumeSnapshotContentName": content["metadata"]["name"],
        "readyToUse": bool(content_status.get("readyToUse")),
    }
    if (nanoseconds := content_status.get("creationTime")) is not None:
        at = datetime.fromtimestamp(int(nanoseconds) // 10**9, UTC)
        status["creationTime"] = at.strftime("%Y-%m-%dT%H:%M:%SZ")
    if (size := content_status.get("restoreSize")) is not None:
        status["restoreSize"] = str(Quantity(int(size) * 10**9, BINARY_SI))
    if error := content_status.get("error"):
        status["error"] = error
    return status
