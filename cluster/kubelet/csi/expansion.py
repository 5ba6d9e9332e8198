"""
Expand volumes on the node, and track that in the status of their PersistentVolumeClaims.

If the external-resizer supports recovery from a failed expansion, the claim's `allocatedResourceStatuses` shows whether
the controller or the node acts next.

Source: upstream pkg/volume/util/operationexecutor/node_expander.go, pkg/volume/util/resize_util.go.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from cluster.api.storage.claims import annotation, capacity_bytes
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.kubelet.csi.driver import CsiError
from cluster.kubelet.pods.status import format_time
from cluster.kubelet.volumes.claims import CLAIMS, BoundVolume
from cluster.kubelet.volumes.volume import RecordEvent
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity

NOT_REQUIRED = "volume.kubernetes.io/node-expansion-not-required"
_ERROR = "NodeResizeError"
_RESIZE_CONDITIONS = ("Resizing", "FileSystemResizePending", "ControllerResizeError", _ERROR)
_IN_PROGRESS = "NodeResizeInProgress"


@dataclass(slots=True)
class NodeSize:
    """What this node knows about the size of a volume while it is mounted here."""

    size: int
    """In bytes. The claim can report more, if another node has expanded the volume."""
    is_offline_only: bool = False
    """The driver has refused to expand the volume while it is in use."""
    has_failed: bool = False


def claim_bytes(claim: Object) -> int:
    """Return the capacity in the claim's status."""
    return capacity_bytes({"spec": claim.get("status") or {}})


def _storage(claim: Object, field: str) -> str:
    return str(((claim.get("status") or {}).get(field) or {}).get("storage") or "")


def _resize_status(claim: Object) -> str:
    """Return the claim's storage resize status, or an empty string if it is not tracked."""
    return _storage(claim, "allocatedResourceStatuses")


def size_to_reach(bound: BoundVolume, size_on_node: int) -> str:
    """Return the quantity that the kubelet must expand the volume to, or an empty string if no expansion is due."""
    if not capacity_bytes(bound.volume) > size_on_node > 0:
        return ""
    claim, offered = bound.claim, str(bound.volume["spec"]["capacity"]["storage"])
    allocated, status = _storage(claim, "allocatedResources"), _resize_status(claim)
    if status:
        return (allocated or offered) if status in ("NodeResizePending", _IN_PROGRESS) else ""
    if not allocated:  # an external-resizer without recovery
        return offered
    is_needed_on_each_node = "ReadWriteMany" in claim["spec"]["accessModes"] and annotation(claim, NOT_REQUIRED) is None
    return allocated if is_needed_on_each_node and claim_bytes(claim) >= Quantity.parse(allocated).value else ""


class Expansions:
    def __init__(self, client: ApiClient, record_event: RecordEvent) -> None:
        self._client, self._record_event = client, record_event

    async def expand_if_due(
        self, pod: Object, bound: BoundVolume, on_node: NodeSize, call_driver: Callable[[int], Awaitable[bool]]
    ) -> None:
        """
        Expand a mounted volume if it is this node's turn. Raises VolumeError or ApiError.

        `call_driver` takes the size in bytes, and returns False if the driver cannot expand volumes on a node.
        """
        size = size_to_reach(bound, on_node.size)
        if not size or on_node.is_offline_only:
            return
        if bound.read_only:
            self._report(pod, bound, "Warning", "FileSystemResizeFailed", "failed", "requested read-only file system")
            return
        claim, size_bytes = bound.claim, Quantity.parse(size).value
        if _resize_status(claim) not in ("", _IN_PROGRESS):
            claim = await self._patch(claim, {"allocatedResourceStatuses": {"storage": _IN_PROGRESS}}, is_guarded=True)
        try:
            is_supported = await call_driver(size_bytes)
            if not is_supported and _resize_status(claim):
                driver = bound.volume["spec"]["csi"]["driver"]
                raise CsiError(f"NodeExpand is not supported by the CSI driver {driver}", is_final=True)
        except CsiError as error:
            if error.is_final:
                await self._record_failure(claim, size_bytes, on_node, error)
            on_node.is_offline_only = error.is_in_use
            if error.is_in_use:
                return
            raise
        if not is_supported:  # the external-resizer completes the claim
            return
        self._report(pod, bound, "Normal", "FileSystemResizeSuccessful", "succeeded", pod["spec"].get("nodeName") or "")
        if _resize_status(claim) or claim_bytes(claim) < size_bytes:
            others = [entry for entry in _conditions(claim) if entry["type"] not in _RESIZE_CONDITIONS]
            done = {"capacity": {"storage": size}, "allocatedResourceStatuses": {"storage": None}}
            await self._patch(claim, {**done, "conditions": others}, is_guarded=True)
        on_node.size, on_node.has_failed = size_bytes, False

    async def _record_failure(self, claim: Object, size: int, on_node: NodeSize, error: CsiError) -> None:
        """Add the error to a claim whose resize status is tracked. If it is infeasible, the user can request less."""
        if not _resize_status(claim):
            return
        requested = ((claim["spec"].get("resources") or {}).get("requests") or {}).get("storage") or 0
        is_abandoned = on_node.has_failed and Quantity.parse(requested).value != size
        on_node.has_failed = True
        status: Object = {}
        if error.is_infeasible or is_abandoned:
            status["allocatedResourceStatuses"] = {"storage": "NodeResizeInfeasible"}
        if not any(entry["type"] == _ERROR for entry in _conditions(claim)):
            now, message = format_time(utc_now()), f"failed to expand pvc with {error}"
            condition = {"type": _ERROR, "status": "True", "lastTransitionTime": now, "message": message}
            status["conditions"] = [*_conditions(claim), condition]
        if status:
            await self._patch(claim, status, is_guarded=False)

    def _report(self, pod: Object, bound: BoundVolume, kind: str, reason: str, outcome: str, detail: str) -> None:
        message = f'MountVolume.NodeExpandVolume {outcome} for volume "{bound.name}" {detail}'
        for subject in (pod, bound.claim):
            self._record_event(subject, kind, reason, message)

    async def _patch(self, claim: Object, status: Object, *, is_guarded: bool) -> Object:
        """With `is_guarded`, fail if the claim has changed, because the external-resizer may have started again."""
        metadata = claim["metadata"]
        guard = {"metadata": {"resourceVersion": metadata.get("resourceVersion")}} if is_guarded else {}
        return await self._client.patch(
            CLAIMS, metadata["name"], {**guard, "status": status}, namespace=metadata["namespace"], subresource="status"
        )


def _conditions(claim: Object) -> list[Object]:
    return list((claim.get("status") or {}).get("conditions") or ())
