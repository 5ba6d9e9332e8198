"""Agent certificates: renewal, recovery after expiry, and denial for the wrong cluster."""

import asyncio
import logging

import pytest

from cluster.client.certificate_requests import REQUESTS
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from federation.agent.credentials import load
from federation.membership import agents
from federation.membership.invite import invite
from federation.membership.join import JoinError
from tests.fakes.fake_member import FakeMember
from tests.federations.simulated.installed import agent
from tests.waiting import until


@pytest.fixture
async def member(installed):
    await installed.start_manager("--cluster-signing-duration=20s", "--multicluster-services=false", "--dns-zone=")
    async with FakeMember() as fake, ApiClient(fake.config) as client:
        yield client


async def test_certificate_is_renewed_and_recovered_after_expiry_without_a_token(installed, member, caplog):
    caplog.set_level(logging.INFO)
    invited = await installed.invite("one")

    async def replacement_of(credentials):
        async def stored():
            current = await load(member, "one")
            return current if current.ends > credentials.ends else None

        return await until(stored, "a new certificate", interval=0.5)

    async with agent(member.config, invited.arguments):
        await installed.wait_phase("one")
        invited.token.unlink()
        renewed = await replacement_of(await load(member, "one"))
        assert "renewed the certificate" in caplog.text
        assert await installed.phases() == {"one": "Ready"}
    await asyncio.sleep((renewed.ends - utc_now()).total_seconds() + 1)
    assert await installed.phases() == {"one": "Unreachable"}
    async with agent(member.config, invited.arguments):
        await replacement_of(renewed)
        await installed.wait_phase("one")
    assert caplog.text.count("cluster one authenticated to") == 2
    assert "BEGIN" not in caplog.text


async def test_one_cluster_cannot_join_under_two_names(installed, member):
    async with agent(member.config, (await installed.invite("one")).arguments):
        await installed.wait_phase("one")

    async def denials():
        return [
            condition
            for request in (await installed.api.list(REQUESTS))["items"]
            if request["spec"]["signerName"] == agents.SIGNER
            for condition in (request.get("status") or {}).get("conditions") or ()
            if condition["type"] == "Denied"
        ]

    async with agent(member.config, (await installed.invite("twin")).arguments):
        [denial, *_] = await until(denials, "the request to be denied")
    assert "is already a member as one" in denial["message"]
    assert (await installed.phases())["twin"] in ("", "Pending")
    with pytest.raises(JoinError, match="is already a member as one"):
        await invite(installed.api, "twin", member=member.config)


async def test_agent_does_not_send_its_token_to_a_server_with_another_ca(installed, caplog):
    arguments = [flag for flag in (await installed.invite("one")).arguments if "hash" not in flag]
    wrong = f"--discovery-token-ca-cert-hash=sha256:{'0' * 64}"
    async with FakeMember() as member, agent(member.config, [*arguments, wrong]):
        await until(lambda: "none of the presented CAs" in caplog.text, "the agent to log the mismatch")
    assert (await installed.api.list(REQUESTS))["items"] == []
