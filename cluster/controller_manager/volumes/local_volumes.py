"""
Volumes of the class `local`: directories on Nodes, created and deleted by the kubelet.

The functions are pure. `NodeDisks` calls the kubelets through the API server.
"""

import asyncio
import json
from collections.abc import Mapping
from dataclasses import dataclass

import msgspec

from cluster.api.resources import NODES
from cluster.api.storage import annotations, replicas
from cluster.api.storage.claims import annotation, class_of_claim, requested_bytes, volume_mode
from cluster.api.storage.classes import LOCAL_PROVISIONER, binds_late
from cluster.api.storage.expected_volumes import ExpectedVolumes
from cluster.api.storage.local_volumes import (
    BACKING,
    HOSTNAME,
    Backing,
    affinity_for,
    backing_at,
    host_of_volume,
    requested_backing,
)
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object, key_of
from cluster.machinery.quantity import BINARY_SI, Quantity
from cluster.machinery.status_errors import ServiceUnavailable
from cluster.machinery.url_paths import url_path
from cluster.settings import HOLLOW_RUNTIME, LOCAL_VOLUMES_DIR

FINALIZER = "hanse.io/local"
"""Kept on a volume until its directory is deleted or can no longer be deleted."""
DIRECTORY = str(LOCAL_VOLUMES_DIR)
KUBELET_TIMEOUT = 15.0
"""Timeout in seconds for one kubelet request."""
SIZE_LIMIT = "hanse.io/size-limit"
"""Volume annotation: `enforced`, or `none` if the size is used only for scheduling."""
SHARE_KEPT_FREE = 10
"""The percentage of the disk reserved for the Node itself, on Nodes without a kubelet."""


def volume_name(claim: Object) -> str:
    return f"pvc-{claim['metadata']['uid']}"


def unsupported_reason(claim: Object, storage_class: Object) -> str:
    """Return why a local volume cannot satisfy the claim, or "" if it can."""
    spec, name = claim["spec"], class_of_claim(claim)
    backing = requested_backing(storage_class)
    if backing not in list(Backing):
        return f"class {name} has the parameter {BACKING}: {backing}, which is not directory, image or btrfs"
    if (value := (storage_class.get("parameters") or {}).get(replicas.PARAMETER, "false")) not in ("true", "false"):
        return f"class {name} has the parameter {replicas.PARAMETER}: {value}, which is not true or false"
    if replicas.wants_replica(storage_class) and backing != Backing.BTRFS:
        return f"class {name} has the parameter {replicas.PARAMETER}, which needs {BACKING}: btrfs"
    if volume_mode(claim) == "Block" and backing != Backing.IMAGE:
        return f"volumes of class {name} are directories: volumeMode Block needs a class with {BACKING}: image"
    if spec.get("volumeAttributesClassName"):
        return f"volumes of class {name} have no attributes to set: remove volumeAttributesClassName"
    if spec.get("selector"):
        return "claim Selector is not supported"
    if spec.get("dataSourceRef") and not spec.get("dataSource"):
        return f"volumes of class {name} can only be populated from a VolumeSnapshot or claim in the same namespace"
    if not binds_late(storage_class):
        return f"class {name} needs volumeBindingMode WaitForFirstConsumer: volumes are created on the Pod's Node"
    return ""


def ignored_parameters(storage_class: Object) -> str:
    """Return a warning about the class's parameters that have no effect, or "" if there are none."""
    names = sorted((storage_class.get("parameters") or {}).keys() - {BACKING, replicas.PARAMETER})
    text = f"class {storage_class['metadata']['name']} has parameters that have no effect: {', '.join(names)}"
    return f"{text}; the parameters are {BACKING} and {replicas.PARAMETER}" if names else ""


@dataclass(frozen=True, slots=True)
class VolumeLocation:
    """The location of a volume that a kubelet created."""

    path: str
    is_limited: bool = False
    """Whether the volume's size limit is enforced."""


def volume_for(claim: Object, storage_class: Object, node: Object, location: VolumeLocation) -> Object:
    """The PersistentVolume of a directory or an image."""
    namespace, name = key_of(claim)
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {
            "name": volume_name(claim),
            **({"labels": {replicas.REPLICATED: "true"}} if replicas.wants_replica(storage_class) else {}),
            "annotations": {
                annotations.PROVISIONED_BY: LOCAL_PROVISIONER,
                SIZE_LIMIT: "enforced" if location.is_limited else "none",
            },
            "finalizers": [FINALIZER],
        },
        "spec": {
            "capacity": {"storage": str(Quantity(requested_bytes(claim) * 10**9, BINARY_SI))},
            "accessModes": list(claim["spec"].get("accessModes") or ()),
            "persistentVolumeReclaimPolicy": storage_class.get("reclaimPolicy") or "Delete",
            "storageClassName": class_of_claim(claim),
            "volumeMode": volume_mode(claim),
            "local": {"path": location.path},
            **({"mountOptions": options} if (options := storage_class.get("mountOptions")) else {}),
            "nodeAffinity": affinity_for(hostname_of(node)),
            "claimRef": {
                "kind": "PersistentVolumeClaim",
                "apiVersion": "v1",
                "namespace": namespace,
                "name": name,
                "uid": claim["metadata"]["uid"],
            },
        },
    }


def provisioned(volume: Object) -> str:
    """Return the message of the claim's ProvisioningSucceeded Event."""
    text = f"Successfully provisioned volume {volume['metadata']['name']}"
    if annotation(volume, SIZE_LIMIT) == "enforced":
        return text
    size, home = volume["spec"]["capacity"]["storage"], host_of_volume(volume)
    if backing_at(volume["spec"]["local"]["path"]) is Backing.BTRFS:
        return f"{text}: a Btrfs subvolume on {home}, which may grow beyond {size}"
    return f"{text}: a directory on {home}, which may grow beyond {size} because the disk has no project quotas"


def hostname_of(node: Object) -> str:
    return str((node["metadata"].get("labels") or {}).get(HOSTNAME) or node["metadata"]["name"])


def has_kubelet(node: Object) -> bool:
    """Return whether the Node has a kubelet. Hollow Nodes do not, so their volumes have no storage."""
    status = node.get("status") or {}
    if (status.get("nodeInfo") or {}).get("containerRuntimeVersion", "").startswith(f"{HOLLOW_RUNTIME}://"):
        return False
    endpoints = status.get("daemonEndpoints") or {}
    return bool((endpoints.get("kubeletEndpoint") or {}).get("Port"))


@dataclass(frozen=True, slots=True)
class DiskCapacity:
    """The capacity, in bytes, of the disk that stores a Node's volumes."""

    capacity: int
    available: int
    """Bytes available for new volumes: not used, allocated or reserved."""
    volumes: Mapping[str, int]
    """Allocated bytes by volume."""
    available_for_btrfs: int = 0
    available_for_images: int = 0


def hollow_capacity(node: Object, volumes: Mapping[str, int]) -> DiskCapacity:
    """Return the capacity of a Node without a kubelet, based on its allocatable ephemeral storage."""
    amount = ((node.get("status") or {}).get("allocatable") or {}).get("ephemeral-storage") or 0
    capacity = Quantity.parse(amount).value
    usable = capacity * (100 - SHARE_KEPT_FREE) // 100
    available = max(usable - sum(volumes.values()), 0)
    return DiskCapacity(capacity, available, volumes, available, available)


class NodeDisks:
    """Client for the kubelets' volume API. Every call is idempotent and can raise ApiError."""

    def __init__(self, client: ApiClient) -> None:
        self._client = client

    async def make(
        self, node: str, volume: str, size: int, backing: Backing, *, must_exist: bool = False
    ) -> VolumeLocation:
        """Create a volume, or expand an existing one to `size` bytes. Fails with 507 if the node cannot have it."""
        params = {"bytes": str(size), **_parameter(backing)} | ({"existing": "yes"} if must_exist else {})
        location = _location(await self._request("PUT", node, volume, params))
        if backing is Backing.IMAGE and backing_at(location.path) is not backing:
            raise ServiceUnavailable(f"the kubelet of {node} is too old to create disk images")
        return location

    async def copy(
        self, node: str, volume: str, size: int, source: str, backing: Backing, *, live: bool = False
    ) -> VolumeLocation | None:
        """
        Start or poll a copy of `source` into a volume or snapshot. Return None while it is running.

        Fails with 409 if a Pod uses the source (unless `live`), 404 if it is missing, and 507 if the disk is full.
        """
        params = {"bytes": str(size), "from": source, **_parameter(backing)}
        response = await self._request("PUT", node, volume, params | ({"live": "yes"} if live else {}))
        if response.get("from") != source:
            # During an upgrade, a kubelet may ignore the source. Its empty volume must never pass for the copy.
            await self.remove(node, volume)
            raise ServiceUnavailable(f"the kubelet of {node} is too old to copy volumes")
        return _location(response) if response["path"] else None

    async def remove(self, node: str, volume: str) -> None:
        await self._request("DELETE", node, volume)

    async def remove_kept(self, node: str, volume: str, deleted: str) -> None:
        """Delete the files of a deleted claim, unless they were used after the time of that deletion."""
        await self._request("DELETE", node, volume, {"deleted": deleted})

    async def expect(self, node: str, volumes: ExpectedVolumes) -> DiskCapacity:
        """Tell a kubelet which volumes it should have."""
        return _capacity(node, await self._request("PUT", node, body=msgspec.json.encode(volumes)))

    async def disk_capacity(self, node: str) -> DiskCapacity:
        return _capacity(node, await self._request("GET", node))

    async def _request(
        self,
        method: str,
        node: str,
        volume: str = "",
        params: Mapping[str, str] | None = None,
        body: bytes | None = None,
    ) -> Object:
        path = NODES.path("", node, "proxy") + url_path("hanse", "volumes", *filter(None, [volume]))
        try:
            async with asyncio.timeout(KUBELET_TIMEOUT):
                response = await self._client.request(method, path, params=params, body=body)
        except TimeoutError:
            raise ServiceUnavailable(f"no response to {method} {path} within {KUBELET_TIMEOUT:g} s") from None
        try:
            result: Object = json.loads(response) if response else {}
        except ValueError as error:  # another program is listening on the port
            raise ServiceUnavailable(f"the response to {method} {path} is not valid JSON: {error}") from error
        return result


def _capacity(node: str, response: Object) -> DiskCapacity:
    try:
        sizes = int(response["capacity"]), int(response["available"])
        for_btrfs = int(response.get("available_for_btrfs", 0))
        for_images = int(response.get("available_for_images", sizes[1]))
        return DiskCapacity(*sizes, response.get("volumes") or {}, for_btrfs, for_images)
    except (KeyError, TypeError) as error:
        raise ServiceUnavailable(f"the kubelet of {node} returned an invalid capacity report: {error!r}") from error


def _parameter(backing: Backing) -> dict[str, str]:
    """A kubelet rejects a backing that it does not know."""
    return {} if backing is Backing.DIRECTORY else {BACKING: backing.value}


def _location(response: Object) -> VolumeLocation:
    """Parse a kubelet's response."""
    return VolumeLocation(str(response["path"]), bool(response.get("limited")))
