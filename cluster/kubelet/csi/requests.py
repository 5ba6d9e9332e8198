"""
Build CSI request fields from a PersistentVolume or a pod's inline `csi` volume. No I/O.

Source: upstream pkg/volume/csi/csi_mounter.go, csi_client.go.
"""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field

import orjson

from cluster.api.storage.claims import volume_mode
from cluster.kubelet.generated import csi_pb2 as api
from cluster.kubelet.pods.accessors import uid_of
from cluster.kubelet.volumes.claims import BoundVolume
from cluster.machinery.objects import Object

_MODES = {"ReadWriteOnce": 1, "ReadOnlyMany": 3, "ReadWriteMany": 5, "ReadWriteOncePod": 1}
_FINE_MODES = {**_MODES, "ReadWriteOnce": 7, "ReadWriteOncePod": 6}
"""Access modes for drivers with the SINGLE_NODE_MULTI_WRITER capability."""


@dataclass(frozen=True, slots=True)
class CsiSource:
    driver: str
    handle: str
    name: str
    """Name of the PersistentVolume, or of the pod's volume."""
    read_only: bool = False
    fs_type: str = ""
    attributes: Mapping[str, str] = field(default_factory=dict)
    mount_options: tuple[str, ...] = ()
    access_modes: tuple[str, ...] = ("ReadWriteOnce",)
    stage_secret: tuple[str, str] | None = None
    """Namespace and name."""
    publish_secret: tuple[str, str] | None = None
    expand_secret: tuple[str, str] | None = None
    is_ephemeral: bool = False
    is_block: bool = False


def of_claim(bound: BoundVolume) -> CsiSource:
    return of_volume(bound.volume, read_only=bound.read_only)


def of_volume(volume: Object, *, read_only: bool = False) -> CsiSource:
    """Build the source from a PersistentVolume, or from a pod's translated in-tree cloud disk."""
    spec = volume["spec"]
    csi = spec["csi"]

    def secret(name: str) -> tuple[str, str] | None:
        reference = csi.get(name)
        return (reference.get("namespace") or "", reference["name"]) if reference else None

    return CsiSource(
        driver=csi["driver"],
        handle=csi["volumeHandle"],
        name=volume["metadata"]["name"].replace("/", "~"),
        read_only=read_only or bool(csi.get("readOnly")),
        fs_type=csi.get("fsType") or "",
        attributes=csi.get("volumeAttributes") or {},
        mount_options=tuple(spec.get("mountOptions") or ()),
        access_modes=tuple(spec.get("accessModes") or ("ReadWriteOnce",)),
        stage_secret=secret("nodeStageSecretRef"),
        publish_secret=secret("nodePublishSecretRef"),
        expand_secret=secret("nodeExpandSecretRef"),
        is_block=volume_mode(volume) == "Block",
    )


def of_pod_volume(pod: Object, volume: Object) -> CsiSource:
    csi, name = volume["csi"], volume["name"]
    secret = (csi.get("nodePublishSecretRef") or {}).get("name")
    return CsiSource(
        driver=csi["driver"],
        handle=f"csi-{hashlib.sha256(f'{uid_of(pod)}{name}'.encode()).hexdigest()}",
        name=name,
        read_only=bool(csi.get("readOnly")),
        fs_type=csi.get("fsType") or "",
        attributes=csi.get("volumeAttributes") or {},
        publish_secret=(pod["metadata"]["namespace"], secret) if secret else None,
        is_ephemeral=True,
    )


def capability(source: CsiSource, *, fine_modes: bool, group: str = "") -> api.Capability:
    """Build the volume capability. `group` is the fsGroup for the driver to apply."""
    mode = (_FINE_MODES if fine_modes else _MODES).get(source.access_modes[0], 0)
    access = api.Capability.AccessMode(mode=mode)
    if source.is_block:
        return api.Capability(block=api.Capability.Block(), access_mode=access)
    mount = api.Capability.Mount(
        fs_type=source.fs_type, mount_flags=list(source.mount_options), volume_mount_group=group
    )
    return api.Capability(mount=mount, access_mode=access)


def pod_facts(pod: Object, *, is_ephemeral: bool) -> dict[str, str]:
    """Return the volume context for drivers whose CSIDriver sets podInfoOnMount."""
    metadata = pod["metadata"]
    return {
        "csi.storage.k8s.io/pod.name": metadata["name"],
        "csi.storage.k8s.io/pod.namespace": metadata["namespace"],
        "csi.storage.k8s.io/pod.uid": metadata["uid"],
        "csi.storage.k8s.io/serviceAccount.name": pod["spec"].get("serviceAccountName") or "",
        "csi.storage.k8s.io/ephemeral": str(is_ephemeral).lower(),
    }


def token_facts(tokens: Mapping[str, Object]) -> dict[str, str]:
    """Return the tokens, keyed by audience, for drivers whose CSIDriver sets tokenRequests."""
    return {"csi.storage.k8s.io/serviceAccount.tokens": orjson.dumps(dict(tokens)).decode()} if tokens else {}


def kubelet_applies_fs_group(source: CsiSource, policy: str) -> bool:
    """Return whether the kubelet applies fsGroup to the volume. `policy` is the CSIDriver's fsGroupPolicy."""
    if source.read_only or source.is_block or policy == "None":
        return False
    is_single_node = any(mode in ("ReadWriteOnce", "ReadWriteOncePod") for mode in source.access_modes)
    return policy == "File" or (bool(source.fs_type) and is_single_node)
