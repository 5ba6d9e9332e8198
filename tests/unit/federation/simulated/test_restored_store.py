"""An agent reads a store again that was copied back, even if its member has nothing newer."""

import asyncio

from cluster.api.resources import CONFIG_MAPS
from cluster.data.applications.carrying.table import LOCAL
from tests.federations.simulated.stack import running_stack
from tests.federations.simulated.staged_application import put


async def test_an_agent_receives_the_objects_that_reuse_undone_revisions(tmp_path) -> None:
    async with running_stack(tmp_path, ("north",), pulling="north") as stack:
        await asyncio.sleep(15)
        await stack.back_up()
        local = {"name": "local", "namespace": "default", "labels": {LOCAL: "true"}}
        for number in range(60):
            await put(stack.api, CONFIG_MAPS, "default", "local", metadata=local, data={"number": str(number)})
        await asyncio.sleep(10)
        await stack.restore()
        await put(stack.api, CONFIG_MAPS, "default", "later")
        await asyncio.sleep(15)
        assert stack.members["north"].get(CONFIG_MAPS, "later", "default")
