"""Exports are reconciled again for a new member, so that it misses none that existed before it was known."""

import asyncio
from typing import Any, cast

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key
from federation.multicluster.member import MulticlusterMember
from tests.fakes.memory_api import MemoryApi, MemoryClient


async def test_member_requests_all_exports_on_sync_and_those_of_each_new_namespace() -> None:
    client: Any = MemoryClient(MemoryApi())
    await client.create(resources.NAMESPACES, {"metadata": {"name": "old"}})
    requested = asyncio.Queue[tuple[bool, str]]()
    member = MulticlusterMember(
        "east",
        "",
        cast(ApiClient, client),
        lambda _: None,
        lambda name: requested.put_nowait((member.synced.is_set(), name)),
    )
    running = asyncio.create_task(member.run())
    try:
        async with asyncio.timeout(30):
            assert await requested.get() == (True, "")
            assert (member.has_namespace("old"), member.has_namespace("new")) == (True, False)
            await client.create(resources.NAMESPACES, {"metadata": {"name": "new"}})
            assert await requested.get() == (True, "new")
            assert member.has_namespace("new")
    finally:
        running.cancel()
        await asyncio.wait([running])
    assert member.export(Key("new", "web")) is None
