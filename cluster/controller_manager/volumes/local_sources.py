"""Resolve the dataSource of a `local` claim: a snapshot of a local volume, or another claim."""

from dataclasses import dataclass
from http import HTTPStatus

from cluster.api.storage import snapshots as kinds
from cluster.api.storage.claims import capacity_bytes, is_bound_to, is_fully_bound, requested_bytes, volume_mode
from cluster.api.storage.classes import LOCAL_IMAGE, LOCAL_PROVISIONER
from cluster.api.storage.local_volumes import Backing, backing_at, host_of_volume, is_local, requested_backing
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.controller_manager.volumes.local_volumes import (
    NodeDisks,
    VolumeLocation,
    has_kubelet,
)
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.quantity import BINARY_SI, Quantity
from cluster.machinery.status_errors import ApiError, NotFound


class NoSource(Exception):
    """The data source is missing, not ready or incompatible. The message says why; the controller retries."""


class SourceInUse(NoSource):
    """The copy waits for the Pods that use its source."""


@dataclass(frozen=True, slots=True)
class LocalSource:
    host: str
    """The node's label kubernetes.io/hostname."""
    name: str
    """The name of the volume or snapshot on that node's disk."""
    size: int
    """The minimum size of a copy, in bytes."""
    mode: str
    """The volumeMode, or "" if unknown."""
    is_image: bool

    @property
    def handle(self) -> str:
        """The snapshotHandle for a VolumeSnapshotContent."""
        return "/".join((self.host, self.name, *([LOCAL_IMAGE] if self.is_image else [])))

    async def copied(
        self, disks: NodeDisks, node: Object, name: str, size: int, backing: Backing, *, live: bool = False
    ) -> VolumeLocation | None:
        """Start or poll a copy. Return its location, or None while it is running. Raises SourceInUse or ApiError."""
        if not has_kubelet(node):
            return VolumeLocation(f"/{name}")
        host = node["metadata"]["name"]
        try:
            return await disks.copy(host, name, size, self.name, backing, live=live)
        except ApiError as error:
            if error.http_code != HTTPStatus.CONFLICT:
                raise
            text = f"waiting for node {host}: a pod of this node uses volume {self.name}; the copy starts when it ends"
            raise SourceInUse(text) from error


def of_volume(volume: Object) -> LocalSource:
    is_image = backing_at(volume["spec"]["local"]["path"]) is Backing.IMAGE
    return LocalSource(
        host_of_volume(volume), volume["metadata"]["name"], capacity_bytes(volume), volume_mode(volume), is_image
    )


def of_content(content: Object) -> LocalSource:
    """Return the source that a VolumeSnapshotContent refers to. Raises NoSource."""
    handle = str((content.get("status") or {}).get("snapshotHandle") or "")
    host, _, rest = handle.partition("/")
    name, _, image = rest.partition("/")
    if content["spec"]["driver"] != LOCAL_PROVISIONER or not name:
        raise NoSource(f"VolumeSnapshotContent {content['metadata']['name']} is not a snapshot of a local volume")
    size, mode = int(content["status"].get("restoreSize") or 0), content["spec"].get("sourceVolumeMode") or ""
    return LocalSource(host, name, size, mode, image == LOCAL_IMAGE)


class LocalSources:
    def __init__(self, client: ApiClient, claims: Informer, volumes: Informer) -> None:
        self._client, self._claims, self._volumes = client, claims, volumes

    async def of_claim(self, claim: Object, storage_class: Object) -> LocalSource:
        """Return the claim's validated data source. Raises NoSource or ApiError."""
        wanted, (namespace, _) = claim["spec"]["dataSource"], key_of(claim)
        match wanted.get("apiGroup") or "", wanted["kind"]:
            case "", "PersistentVolumeClaim":
                source = self._of_other_claim(Key(namespace, wanted["name"]))
            case kinds.GROUP, "VolumeSnapshot":
                source = await self._of_snapshot(namespace, wanted["name"])
            case _:
                raise NoSource(
                    f"a local volume's dataSource must be a VolumeSnapshot or a claim, not a {wanted['kind']}"
                )
        if requested_bytes(claim) < source.size:
            least = Quantity(source.size * 10**9, BINARY_SI)
            raise NoSource(f"{wanted['kind']} {wanted['name']} needs {least}, which is more than the claim requests")
        if source.mode not in ("", volume_mode(claim)):
            raise NoSource(f"{wanted['kind']} {wanted['name']} has volumeMode {source.mode}, unlike the claim")
        if source.is_image != (requested_backing(storage_class) == Backing.IMAGE):
            backing = "image" if source.is_image else "directory"
            raise NoSource(f"{wanted['kind']} {wanted['name']} needs a class whose volumes have `backing: {backing}`")
        return source

    def _of_other_claim(self, key: Key) -> LocalSource:
        other = self._claims.get(key)
        if other is None or not is_fully_bound(other):
            raise NoSource(f"claim {key.name} does not exist or is not bound yet")
        volume = self._volumes.get(Key("", other["spec"]["volumeName"]))
        if volume is not None and not is_bound_to(volume, other):
            raise NoSource(f"claim {key.name} is not bound: its volume does not refer to it")
        if volume is None or not is_local(volume):
            raise NoSource(f"claim {key.name} is not bound to a local volume")
        return of_volume(volume)

    async def _of_snapshot(self, namespace: str, name: str) -> LocalSource:
        try:
            snapshot = await self._client.get(kinds.SNAPSHOTS, name, namespace=namespace)
            status = snapshot.get("status") or {}
            if not status.get("readyToUse") or not status.get("boundVolumeSnapshotContentName"):
                raise NoSource(f"VolumeSnapshot {name} is not ready to use yet")
            content = await self._client.get(kinds.CONTENTS, status["boundVolumeSnapshotContentName"])
        except NotFound as error:
            raise NoSource(str(error)) from error
        if content["spec"]["volumeSnapshotRef"].get("uid") != snapshot["metadata"]["uid"]:
            raise NoSource(f"VolumeSnapshot {name} is not bound to its VolumeSnapshotContent")
        return of_content(content)
