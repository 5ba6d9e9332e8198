"""Reads and writes the record of how a deletion ends. The functions that use the API raise ApiError."""

from msgspec.structs import replace

from cluster.api.resources import NAMESPACES, SECRETS, Resource
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.selection import list_all
from cluster.data.deletions.entries import unpacked
from cluster.machinery.objects import Object, name_of
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.records.operation import DeletionRef, Spec, Type
from federation.api.resources import DATA_OPERATIONS
from federation.applications.operations.deletions.objects import to_create
from federation.applications.operations.deletions.record import (
    DELETED_FROM,
    Ending,
    deletions_in,
    ending_secret,
    entry_of,
)

NOT_KEPT, DISCARDED = "the deletion is no longer kept", "the deletion was discarded meanwhile"


def undelete_manifest(deletion: DeletionRef, cluster: str, *, force: bool, name: str = "") -> Object:
    naming = {"name": name} if name else {"generateName": f"undelete-{deletion.name}-"}
    return {
        "apiVersion": DATA_OPERATIONS.api_version,
        "kind": DATA_OPERATIONS.kind,
        "metadata": {**naming, "namespace": SYSTEM_NAMESPACE},
        "spec": Spec(Type.UNDELETE, target=cluster, force=force, deletion=deletion).as_json(),
    }


async def read_secrets(client: ApiClient, namespace: str) -> list[Object]:
    """Return the entries and endings of a namespace. A cache may lack the last of them."""
    return await list_all(client, SECRETS, SYSTEM_NAMESPACE, f"{DELETED_FROM}={namespace}")


async def last_deleted(client: ApiClient, resource: Resource, name: str, namespace: Object) -> Object | None:
    """Return the newest kept object with this name in a Namespace, in the form in which it is created again."""
    wanted = resource.qualified, name, namespace["metadata"]["uid"]
    kept = {
        entry.time: secret
        for secret in await read_secrets(client, name_of(namespace))
        if (entry := entry_of(secret)) and (entry.resource.qualified, entry.name, entry.namespace_uid) == wanted
    }
    return to_create(obj) if kept and (obj := unpacked(kept[max(kept)])) else None


async def write_ending(client: ApiClient, ending: Ending, stored: Object | None) -> None:
    """Replace exactly the version `stored`, or create the ending if that is None."""
    secret = ending_secret(ending, stored)
    await (client.update(SECRETS, secret) if stored else client.create(SECRETS, secret))


async def is_being_deleted(client: ApiClient, namespace: str) -> bool:
    live = await get_or_none(client, NAMESPACES, namespace)
    return bool(live and live["metadata"].get("deletionTimestamp"))


async def with_entries(client: ApiClient, ending: Ending) -> Ending | None:
    """Return the ending with the entries of its deletion, or None while the namespace's deletion adds more."""
    if await is_being_deleted(client, ending.namespace):
        return None
    for deletion in deletions_in(await read_secrets(client, ending.namespace)):
        if deletion.name == ending.name:
            entries = tuple(entry.uid for entry in deletion.entries)
            return replace(ending, entries=entries, applications=deletion.applications, message="")
    return ending
