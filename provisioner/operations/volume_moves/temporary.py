"""The temporary claims that get a move's new volumes. Every function raises BackupError or ApiError."""

import contextlib

from cluster.api.resources import EVENTS, NODES
from cluster.api.storage.annotations import SELECTED_NODE
from cluster.api.storage.claims import requested_bytes
from cluster.api.storage.classes import NO_PROVISIONER, STORAGE_CLASSES, binds_late
from cluster.api.storage.matching import find_matching_volume
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.applications.selection import list_all
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, EXCLUDE
from cluster.data.waiting import wait_until
from cluster.machinery.objects import Object, annotations_of, labels_of, name_of
from cluster.machinery.status_errors import NotFound
from provisioner.operations.volume_moves.record import MOVE, MovedClaim, VolumeMove

_PROVISION_SECONDS = 300


def new_spec(claim: Object, storage_class: str, size: int) -> Object:
    """Return the spec of an empty claim like this one. Pure."""
    spec = {
        field: claim["spec"][field] for field in ("accessModes", "volumeMode", "resources") if field in claim["spec"]
    }
    if size > requested_bytes(claim):
        spec["resources"] = {"requests": {"storage": str(size)}}
    if storage_class == claim["spec"].get("storageClassName") and "volumeAttributesClassName" in claim["spec"]:
        spec["volumeAttributesClassName"] = claim["spec"]["volumeAttributesClassName"]
    return {**spec, "storageClassName": storage_class}


async def provide_volumes(client: ApiClient, move: VolumeMove) -> dict[str, str]:
    """Create the temporary claims, and return the new volume of each claim."""
    return {claim.name: await _provide(client, move, claim) for claim in move.claims}


async def _provide(client: ApiClient, move: VolumeMove, moved: MovedClaim) -> str:
    name, volume = move.temporary_name(moved.name), ""
    storage_class = await client.get(STORAGE_CLASSES, moved.storage_class)
    is_selected = binds_late(storage_class) and storage_class["provisioner"] != NO_PROVISIONER
    annotations = {SELECTED_NODE: moved.target} if is_selected else {}
    if (existing := await get_or_none(client, CLAIMS, name, move.namespace)) is None:
        original = await client.get(CLAIMS, moved.name, namespace=move.namespace)
        labels = {MOVE: move.id, EXCLUDE: "true"}
        metadata = {"name": name, "namespace": move.namespace, "labels": labels, "annotations": annotations}
        claim: Object = {"metadata": metadata, "spec": new_spec(original, moved.storage_class, moved.bytes)}
        if storage_class["provisioner"] == NO_PROVISIONER:
            claim["spec"]["volumeName"] = await _free_volume(client, claim, moved.target)
        await client.create(CLAIMS, claim)
    elif not existing["spec"].get("volumeName"):
        await client.patch(CLAIMS, name, {"metadata": {"annotations": annotations}}, namespace=move.namespace)

    async def obstacle() -> str:
        nonlocal volume
        claim = await client.get(CLAIMS, name, namespace=move.namespace)
        if claim["metadata"].get("deletionTimestamp"):
            raise BackupError(f"claim {name} is being deleted")
        if (claim.get("status") or {}).get("phase") == "Bound":
            volume = claim["spec"]["volumeName"]
            return ""
        why = f"claim {name} has no volume: {await _last_warning(client, move.namespace, name)}"
        if is_selected and SELECTED_NODE not in annotations_of(claim):  # the provisioner has given up that node
            raise BackupError(why)
        return why

    await wait_until(obstacle, _PROVISION_SECONDS)
    return volume


async def _free_volume(client: ApiClient, claim: Object, node: str) -> str:
    labels = labels_of(await client.get(NODES, node))
    if volume := find_matching_volume(claim, await list_all(client, VOLUMES), node_labels=labels):
        return name_of(volume)
    raise BackupError(f"node {node} has no available volume of the StorageClass {claim['spec']['storageClassName']}")


async def _last_warning(client: ApiClient, namespace: str, name: str) -> str:
    selector = f"involvedObject.name={name},type=Warning"
    events = (await client.list(EVENTS, namespace=namespace, field_selector=selector))["items"]
    return str(events[-1].get("message")) if events else "its provisioner has not created one"


async def delete_temporary(client: ApiClient, move: VolumeMove, claim: str) -> None:
    with contextlib.suppress(NotFound):
        await client.delete(CLAIMS, move.temporary_name(claim), namespace=move.namespace)
