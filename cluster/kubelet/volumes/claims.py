"""
Resolve a pod's volume to its PersistentVolume, and check that claim and volume are bound to each other.

Messages match upstream's pkg/kubelet/volumemanager/populator, because users search for them.
"""

from typing import NamedTuple

from cluster.api import resources
from cluster.api.node_terms import node_term
from cluster.api.storage.claims import annotation, is_fully_bound, volume_mode
from cluster.api.storage.cloud_volumes import as_csi
from cluster.data.applications.contents import is_marked_lost
from cluster.data.kinds import RESTORING, SESSION
from cluster.kubelet.pods.accessors import all_containers, uid_of
from cluster.kubelet.pods.api_objects import ApiObjects, Reference
from cluster.kubelet.volumes.volume import MountError, VolumeError
from cluster.machinery.objects import Object, annotations_of, labels_of
from cluster.machinery.status_errors import ApiError

CLAIMS, VOLUMES = resources.named("persistentvolumeclaims"), resources.named("persistentvolumes")
PROTECTION = "kubernetes.io/pvc-protection"
GROUP = "pv.beta.kubernetes.io/gid"
MOUNT_OPTIONS = "volume.beta.kubernetes.io/mount-options"


class ClaimError(VolumeError):
    """A claim cannot be resolved to a volume yet. It is read again later."""


class BoundVolume(NamedTuple):
    volume: Object
    """The PersistentVolume."""
    claim: Object
    read_only: bool

    @property
    def name(self) -> str:
        return str(self.volume["metadata"]["name"])

    @property
    def is_block(self) -> bool:
        return volume_mode(self.volume) == "Block"

    @property
    def group(self) -> int | None:
        """The group in the volume's annotation. As upstream, a value that is not a group ID has no effect."""
        text = annotation(self.volume, GROUP) or ""
        return int(text) if text.isascii() and text.isdigit() and len(text) <= 10 and int(text) < 2**31 else None


def claim_name(pod: Object, volume: Object) -> str:
    """Return the name of the volume's PersistentVolumeClaim, or an empty string if it has none."""
    if source := volume.get("persistentVolumeClaim"):
        return str(source["claimName"])
    return f"{pod['metadata']['name']}-{volume['name']}" if volume.get("ephemeral") is not None else ""


async def bound_volume(objects: ApiObjects | None, pod: Object, volume: Object) -> BoundVolume:
    """Return the PersistentVolume bound to a pod's volume. Raises ClaimError."""
    namespace, name = pod["metadata"]["namespace"], claim_name(pod, volume)
    try:
        if objects is None:
            raise ClaimError("claims cannot be read without an apiserver")
        claim = await _claim(objects, namespace, name)
        if volume.get("ephemeral") is not None:
            _check_owner(pod, claim)
        if is_marked_lost(claim) and SESSION not in labels_of(pod):  # a hostPath volume would be an empty directory
            raise ClaimError("its files are lost; restore it from a backup, or delete it to start without them")
        # The next attempt of the restore would overwrite what the Pod writes.
        if RESTORING in annotations_of(claim) and SESSION not in labels_of(pod):
            raise ClaimError(f"it is only partly restored; finish the restore, or remove the annotation {RESTORING}")
        persistent_volume = await _volume(objects, claim)
    except ClaimError as error:
        raise ClaimError(f"error processing PVC {namespace}/{name}: {error}") from error
    bound = BoundVolume(
        as_csi(_with_mount_options(persistent_volume)),
        claim,
        bool((volume.get("persistentVolumeClaim") or {}).get("readOnly")),
    )
    _check_mode(pod, volume["name"], bound)
    return bound


def _with_mount_options(volume: Object) -> Object:
    """Apply the older annotation, which takes precedence over spec.mountOptions."""
    text = annotation(volume, MOUNT_OPTIONS)
    return {**volume, "spec": {**volume["spec"], "mountOptions": text.split(",")}} if text else volume


def check_node_affinity(bound: BoundVolume, node: Object) -> None:
    """Check that the volume is accessible from this node, also for a pod that was not scheduled. Raises MountError."""
    required = (bound.volume["spec"].get("nodeAffinity") or {}).get("required")
    if not required:
        return
    metadata = node.get("metadata") or {}
    name, labels = metadata.get("name") or "", metadata.get("labels") or {}
    if not any(node_term(term).matches(name, labels) for term in required.get("nodeSelectorTerms") or ()):
        raise MountError("MountVolume.NodeAffinity check", bound.name, VolumeError("no matching NodeSelectorTerms"))


async def _claim(objects: ApiObjects, namespace: str, name: str) -> Object:
    try:
        claim = await objects.read(Reference(CLAIMS, namespace, name))
    except ApiError as error:
        raise ClaimError(f"failed to fetch PVC from API server: {error}") from error
    if claim is None:
        raise ClaimError(f'failed to fetch PVC from API server: persistentvolumeclaims "{name}" not found')
    metadata = claim["metadata"]
    if metadata.get("deletionTimestamp") and PROTECTION not in (metadata.get("finalizers") or ()):
        raise ClaimError("PVC is being deleted")
    phase = (claim.get("status") or {}).get("phase") or "Pending"
    # The binder writes the phase last. A pod need not wait for it once the binding is complete.
    if phase != "Bound" and not (phase == "Pending" and is_fully_bound(claim)):
        raise ClaimError("PVC is not bound")
    if not claim["spec"].get("volumeName"):
        raise ClaimError("PVC has empty pvc.Spec.VolumeName")
    return claim


def _check_owner(pod: Object, claim: Object) -> None:
    owners = claim["metadata"].get("ownerReferences") or ()
    if not any(o.get("controller") and o["uid"] == uid_of(pod) for o in owners):
        own, pvc = pod["metadata"], claim["metadata"]
        text = f"PVC {pvc['namespace']}/{pvc['name']} was not created for pod {own['namespace']}/{own['name']}"
        raise ClaimError(f"{text} (pod is not owner)")


async def _volume(objects: ApiObjects, claim: Object) -> Object:
    name, uid = claim["spec"]["volumeName"], claim["metadata"]["uid"]
    try:
        volume = await objects.read(Reference(VOLUMES, "", name))
    except ApiError as error:
        raise ClaimError(f"failed to fetch PV {name} from API server: {error}") from error
    if volume is None:
        raise ClaimError(f'failed to fetch PV {name} from API server: persistentvolumes "{name}" not found')
    claimed = volume["spec"].get("claimRef")
    if claimed is None:
        text = "but it has a nil pv.Spec.ClaimRef indicating it is not yet bound to the claim"
        raise ClaimError(f"found PV object {name} {text}")
    if claimed.get("uid") != uid:
        text = f"but its pv.Spec.ClaimRef.UID {claimed.get('uid') or ''} does not point to claim.UID {uid}"
        raise ClaimError(f"found PV object {name} {text}")
    return volume


def _check_mode(pod: Object, name: str, bound: BoundVolume) -> None:
    """Check that Filesystem volumes are used in volumeMounts and Block volumes in volumeDevices."""
    field, mode = ("volumeMounts", "Block") if bound.is_block else ("volumeDevices", "Filesystem")
    if any(used["name"] == name for c in all_containers(pod) for used in c.spec.get(field) or ()):
        raise ClaimError(f"volume {name} has volumeMode {mode}, but is specified in {field}")
