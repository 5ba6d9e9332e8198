"""The status of a healthy member is written only when it changes."""

import asyncio

from federation.api.resources import CLUSTERS
from federation.controllers.watch_members import FACTS_INTERVAL
from tests.federations.simulated.settling import settle


async def test_probes_and_unchanged_facts_write_nothing(stack):
    await stack.add_real_members("east", hollow_nodes=2)
    # The second collection of facts adds the kinds that the federation installed after the first.
    await asyncio.sleep(1.5 * FACTS_INTERVAL)
    await settle()
    before = await stack.api.get(CLUSTERS, "east")
    assert before["status"]["nodes"]["ready"] == 2
    await asyncio.sleep(1.5 * FACTS_INTERVAL)
    await settle()
    after = await stack.api.get(CLUSTERS, "east")
    assert after == before
