"""A workload that is created right after a member has joined gets replicas there."""

import asyncio

import pytest

from cluster.api.resources import DEPLOYMENTS
from tests.fakes.member.peculiarities import Peculiarities
from tests.federations.simulated.stack import running_federation
from tests.integration.federation.members import deployment


@pytest.mark.parametrize("phase", ["Pending", "Suspect"])
async def test_a_new_member_that_is_slow_to_answer_gets_its_share(tmp_path, phase):
    async with running_federation(tmp_path, {"east": Peculiarities(nodes=1)}) as stack:
        west = await stack.add("west", Peculiarities(nodes=1, latency=1.5 if phase == "Pending" else 0))
        if phase == "Suspect":
            await stack.wait_phase("west")
            west.hang()
            await stack.wait_phase("west", phase=phase)
        await stack.api.create(DEPLOYMENTS, deployment("web", replicas=4))
        await asyncio.sleep(1)
        west.behaves.latency = 0
        west.resume()
        await asyncio.sleep(15)

        copies = [copy for member in stack.members.values() for copy in member.objects(DEPLOYMENTS)]
        assert [copy["spec"]["replicas"] for copy in copies] == [2, 2]
