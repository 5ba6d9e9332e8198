"""The report of the objects that stay in a member when it leaves."""

from typing import Any, cast

from cluster.api import resources
from cluster.client.rest import ApiClient
from federation.membership.left_behind import left_behind
from tests.fakes.memory_api import MemoryApi, MemoryClient

MANAGED = {"federation.hanse.io/managed": "true"}


async def test_only_federation_managed_objects_are_counted_by_kind() -> None:
    client: Any = MemoryClient(MemoryApi())
    assert await left_behind(cast(ApiClient, client)) == []
    for name, labels in (("a", MANAGED), ("b", MANAGED), ("own", {})):
        metadata = {"name": name, "namespace": "shop", "labels": labels}
        await client.create(resources.CONFIG_MAPS, {"metadata": metadata})
    await client.create(resources.NAMESPACES, {"metadata": {"name": "shop", "labels": MANAGED}})
    slices = {"metadata": {"name": "web-1", "namespace": "shop", "labels": MANAGED}, "addressType": "IPv4"}
    await client.create(resources.ENDPOINT_SLICES, slices)
    [message] = await left_behind(cast(ApiClient, client))
    assert message == (
        "It keeps 3 objects that the federation placed there, labelled federation.hanse.io/managed=true: "
        "2 ConfigMap, 1 Namespace."
    )
