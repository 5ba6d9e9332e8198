"""`kubectl delete -f` deletes a Namespace before the objects in it, and must still find them."""

import asyncio

from cluster.api import resources
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.memory_api import MemoryApi, MemoryClient


def test_namespace_is_emptied_after_a_delay() -> None:
    async def story() -> None:
        api = MemoryApi()
        admin = MemoryClient(api)
        await admin.create(resources.NAMESPACES, {"metadata": {"name": "app"}})
        await admin.create(resources.CONFIG_MAPS, {"metadata": {"name": "a", "namespace": "app"}})
        async with managed(api, "namespace"):
            await asyncio.sleep(60)
            await admin.delete(resources.NAMESPACES, "app")
            await asyncio.sleep(4)
            await admin.delete(resources.CONFIG_MAPS, "a", namespace="app")
            before = await admin.get(resources.NAMESPACES, "app")
            assert (before["spec"]["finalizers"], before["status"].get("conditions")) == (["kubernetes"], None)
            await settle(api)
        assert not (await admin.list(resources.NAMESPACES))["items"]

    virtual_time.run(story())
