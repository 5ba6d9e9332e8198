"""A namespace whose template was lost keeps its Secrets in its allowed clusters."""

import asyncio
import contextlib

from cluster.api.resources import NAMESPACES, SECRETS
from cluster.client.rest import ApiClient
from federation.placement.secret_uses import NEEDED_IN
from federation.placement.tenancy.allowed_clusters import NAMES as ALLOWED
from federation.recovery.forecast import forecast
from federation.recovery.run import adopt
from federation.recovery.survey import survey
from tests.federations.simulated.objects import Objects
from tests.federations.simulated.stack import running_stack
from tests.integration.federation.members import deployment

CALM = 20
"""Virtual seconds after which a change that was going to happen has happened."""


async def test_an_adopted_secret_reaches_no_new_member(tmp_path):
    async with running_stack(tmp_path, ("east", "west")) as stack, contextlib.AsyncExitStack() as exits:
        api = Objects(stack.api, "bank")
        await stack.wait_phase("east", "west")
        await stack.back_up()
        await api.put(
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "bank", "annotations": {ALLOWED: "east"}}},
            {
                "apiVersion": "v1",
                "kind": "Secret",
                "metadata": {"name": "key", "annotations": {NEEDED_IN: "east,west"}},
            },
            deployment("web", "bank", replicas=2),
        )
        await asyncio.sleep(CALM)
        await stack.restore()
        await asyncio.sleep(CALM)

        clients = {
            name: await exits.enter_async_context(ApiClient(member.config)) for name, member in stack.members.items()
        }
        surveyed = await survey(stack.api, clients)
        assert (list(surveyed.held), forecast(surveyed).new_copies) == (["east"], {})
        await adopt(stack.api, surveyed)
        await asyncio.sleep(CALM)
        assert (await api.get(NAMESPACES, "bank"))["metadata"]["annotations"][ALLOWED] == "east"
        assert [member.get(SECRETS, "key", "bank") is not None for member in stack.members.values()] == [True, False]
