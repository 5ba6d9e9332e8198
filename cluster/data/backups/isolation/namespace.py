"""Creates and deletes the temporary namespace of a drill. Every function raises ApiError or BackupError."""

import contextlib
import datetime as dt

from cluster.api.resources import NAMESPACES
from cluster.client.rest import ApiClient, delete_if_present, get_or_none
from cluster.data.applications.changes.claims import VOLUMES, volume_of
from cluster.data.applications.selection import list_all, read_application
from cluster.data.backups.isolation.objects import namespace_for
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, is_drill_namespace
from cluster.data.waiting import wait_until
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import Conflict, NotFound

_DELETION_SECONDS = 300
_UNLISTED = {"NamespaceDeletionDiscoveryFailure", "NamespaceDeletionContentFailure"}


async def create_namespace(client: ApiClient, source: str, preview_until: dt.datetime | None = None) -> Object:
    """Replace the namespace of the previous drill or preview with an empty one. `source` may have been deleted."""
    wanted = namespace_for(
        await get_or_none(client, NAMESPACES, source) or {"metadata": {"name": source}}, preview_until
    )
    name = name_of(wanted)

    async def remains() -> str:
        try:
            earlier = await client.get(NAMESPACES, name)
        except NotFound:
            return ""
        if not is_drill_namespace(earlier):
            raise BackupError(f"namespace {name} exists, and no drill has created it")
        await delete_namespace(client, earlier)
        await _finalize_if_empty(client, earlier)
        return f"namespace {name} of the previous {'preview' if preview_until else 'drill'} is still being deleted"

    await wait_until(remains, _DELETION_SECONDS)
    return await client.create(NAMESPACES, wanted)


async def _finalize_if_empty(client: ApiClient, namespace: Object) -> None:
    """
    End a deletion that waits only for an API that cannot be listed.

    Kubernetes keeps the namespace in case it has such objects, but a drill creates only built-in kinds.
    """
    conditions = (namespace.get("status") or {}).get("conditions") or ()
    failures = {each["type"] for each in conditions if each["status"] == "True"}
    if not failures or not failures <= _UNLISTED:
        return
    with contextlib.suppress(NotFound, Conflict):
        left = await read_application(client, name_of(namespace), cluster_scoped=False, with_excluded=True)
        if not (left.objects or left.pods or left.warnings):
            await client.update(NAMESPACES, {**namespace, "spec": {"finalizers": []}}, subresource="finalize")


async def delete_namespace(client: ApiClient, namespace: Object) -> None:
    """Delete a drill's namespace, and the volumes that were created for it even if their class retains volumes."""
    if namespace["metadata"].get("deletionTimestamp"):
        return
    for claim in await list_all(client, CLAIMS, name_of(namespace)):
        volume, uid = await volume_of(client, claim), claim["metadata"]["uid"]
        is_own = volume is not None and name_of(volume).endswith(uid) and volume["spec"]["claimRef"].get("uid") == uid
        if volume is not None and is_own and volume["spec"].get("persistentVolumeReclaimPolicy") != "Delete":
            await client.patch(VOLUMES, name_of(volume), {"spec": {"persistentVolumeReclaimPolicy": "Delete"}})
    await delete_if_present(client, NAMESPACES, namespace)
