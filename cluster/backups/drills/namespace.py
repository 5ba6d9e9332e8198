"""Creates and deletes the temporary namespace of a drill. Every function raises ApiError or BackupError."""

import contextlib
import datetime as dt

from cluster.api.resources import NAMESPACES, named
from cluster.backups.claims import VOLUMES, volume_of
from cluster.backups.drills.isolation import is_drill_namespace, isolating_policy, namespace_for
from cluster.backups.errors import BackupError
from cluster.backups.kinds import CLAIMS, NETWORK_POLICIES
from cluster.backups.objects import cleaned
from cluster.backups.selection import list_all
from cluster.backups.waiting import wait_until
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import Conflict, NotFound

SERVICES = named("services")
_QUOTAS, _LIMIT_RANGES, _SLICES = map(named, ("resourcequotas", "limitranges", "endpointslices.discovery.k8s.io"))
_DELETION_SECONDS, _QUOTA_SECONDS = 300, 60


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
        return f"namespace {name} of the previous {'preview' if preview_until else 'drill'} is still being deleted"

    await wait_until(remains, _DELETION_SECONDS)
    return await client.create(NAMESPACES, wanted)


async def confine_namespace(client: ApiClient, name: str, source: str, *, reaches_api: bool) -> None:
    """Isolate a new namespace, and give it the limits of `source`."""

    async def uncounted() -> str:
        quotas = await list_all(client, _QUOTAS, name)
        waiting = [
            quota for quota in quotas if quota["spec"].get("hard") and not (quota.get("status") or {}).get("used")
        ]
        return f"ResourceQuota {name_of(waiting[0])} has no status" if waiting else ""

    api_servers = await _api_servers(client) if reaches_api else []
    await client.create(NETWORK_POLICIES, isolating_policy(name, await _dns_addresses(client), api_servers))
    for kind in (_LIMIT_RANGES, _QUOTAS):
        for limit in await list_all(client, kind, source):
            await client.create(kind, cleaned(limit, name))
    await wait_until(uncounted, _QUOTA_SECONDS)


async def delete_namespace(client: ApiClient, namespace: Object) -> None:
    """Delete a drill's namespace, and the volumes that were created for it even if their class retains volumes."""
    if namespace["metadata"].get("deletionTimestamp"):
        return
    for claim in await list_all(client, CLAIMS, name_of(namespace)):
        volume, uid = await volume_of(client, claim), claim["metadata"]["uid"]
        is_own = volume is not None and name_of(volume).endswith(uid) and volume["spec"]["claimRef"].get("uid") == uid
        if volume is not None and is_own and volume["spec"].get("persistentVolumeReclaimPolicy") != "Delete":
            await client.patch(VOLUMES, name_of(volume), {"spec": {"persistentVolumeReclaimPolicy": "Delete"}})
    with contextlib.suppress(NotFound, Conflict):
        options = {"preconditions": {"uid": namespace["metadata"]["uid"]}}
        await client.delete(NAMESPACES, name_of(namespace), options=options)


async def _dns_addresses(client: ApiClient) -> list[str]:
    with contextlib.suppress(NotFound):
        return list((await client.get(SERVICES, "kube-dns", namespace="kube-system"))["spec"].get("clusterIPs") or ())
    return []


async def _api_servers(client: ApiClient) -> list[tuple[str, int]]:
    return [
        (address, port["port"])
        for entry in await list_all(client, _SLICES, "default", "kubernetes.io/service-name=kubernetes")
        for endpoint in entry.get("endpoints") or ()
        for address in endpoint["addresses"]
        for port in entry.get("ports") or ()
    ]
