"""Writes the objects that protect a namespace, for `federate protect` and for the controller of specs."""

from cluster.api.resources import Resource
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, annotations_of, key_of

FEDERATE = "federate"
"""The field manager of the command."""


async def put(client: ApiClient, resource: Resource, wanted: Object, field: str, manager: str = FEDERATE) -> None:
    """Create the object, or replace one field and its annotations. Only changed values get the manager."""
    (namespace, name), params = key_of(wanted), {"fieldManager": manager}
    if (live := await get_or_none(client, resource, name, namespace)) is None:
        await client.create(resource, wanted, params=params)
        return
    values = {field: wanted[field]}
    if (annotations := {**annotations_of(live), **annotations_of(wanted)}) != annotations_of(live):
        values["metadata/annotations"] = annotations
    elif json_equal(live.get(field), wanted[field]):
        return
    patch = [{"op": "add", "path": f"/{path}", "value": value} for path, value in values.items()]
    await client.patch(resource, name, patch, namespace=namespace, patch_type="json", field_manager=manager)
