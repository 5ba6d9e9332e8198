"""Writes the objects of `federate protect`. Functions raise ApiError."""

from cluster.api.resources import Resource
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, key_of

FEDERATE = "federate"
"""The field manager of the command."""


async def put(client: ApiClient, resource: Resource, wanted: Object, field: str) -> None:
    """Create the object, or replace one field."""
    (namespace, name), params = key_of(wanted), {"fieldManager": FEDERATE}
    if (live := await get_or_none(client, resource, name, namespace)) is None:
        await client.create(resource, wanted, params=params)
    elif not json_equal(live.get(field), wanted[field]):
        patch = [{"op": "add", "path": f"/{field}", "value": wanted[field]}]
        await client.patch(resource, name, patch, namespace=namespace, patch_type="json", field_manager=FEDERATE)
