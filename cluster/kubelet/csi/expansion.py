"""
Track node-side volume expansion in the status of a PersistentVolumeClaim.

If the external-resizer supports recovery from a failed expansion, the claim's `allocatedResourceStatuses` shows whether
the controller or the node acts next.

Source: upstream pkg/volume/util/operationexecutor/node_expander.go, pkg/volume/util/resize_util.go.
"""

from datetime import UTC, datetime

from cluster.api.storage.claims import capacity_bytes
from cluster.client.rest import ApiClient
from cluster.kubelet.pods.status import format_time
from cluster.kubelet.volumes.claims import CLAIMS, BoundVolume
from cluster.machinery.objects import Object

_ERROR = "NodeResizeError"
_RESIZE_CONDITIONS = ("Resizing", "FileSystemResizePending", "ControllerResizeError", _ERROR)
_NOT_PENDING_ON_NODE = ("ControllerResizeInProgress", "ControllerResizeInfeasible", "NodeResizeInfeasible")


def _resize_status(claim: Object) -> str:
    """Return the claim's storage resize status, or an empty string if it is not tracked."""
    return str(((claim.get("status") or {}).get("allocatedResourceStatuses") or {}).get("storage") or "")


def bytes_to_reach(bound: BoundVolume) -> int:
    """Return the size that the kubelet must expand the file system to, or 0 if no expansion is due."""
    shown = {"spec": {"capacity": (bound.claim.get("status") or {}).get("capacity")}}
    offered = capacity_bytes(bound.volume)
    is_due = offered > capacity_bytes(shown) > 0 and _resize_status(bound.claim) not in _NOT_PENDING_ON_NODE
    return offered if is_due else 0


async def mark_expanded(client: ApiClient, bound: BoundVolume) -> None:
    """Record the completed expansion in the claim's status. Raises ApiError."""
    capacity = {"storage": bound.volume["spec"]["capacity"]["storage"]}
    await _write(client, bound.claim, {"capacity": capacity, "allocatedResourceStatuses": {"storage": None}})


async def mark_infeasible(client: ApiClient, bound: BoundVolume, why: str) -> None:
    """
    Mark the expansion as infeasible, so that the user can request less, if resize status is tracked.

    Raises ApiError.
    """
    if not _resize_status(bound.claim):
        return
    now = format_time(datetime.now(UTC))
    message = f"failed to expand pvc with {why}"
    error = {"type": _ERROR, "status": "True", "lastTransitionTime": now, "message": message}
    await _write(client, bound.claim, {"allocatedResourceStatuses": {"storage": "NodeResizeInfeasible"}}, error)


async def _write(client: ApiClient, claim: Object, status: Object, *conditions: Object) -> None:
    metadata = claim["metadata"]
    left = [c for c in (claim.get("status") or {}).get("conditions") or () if c["type"] not in _RESIZE_CONDITIONS]
    patch = {"status": {**status, "conditions": [*left, *conditions]}}
    await client.patch(CLAIMS, metadata["name"], patch, namespace=metadata["namespace"], subresource="status")
