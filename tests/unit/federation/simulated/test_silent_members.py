"""A member that is slow, or that the federation cannot log in to, is not treated like a lost site."""

import asyncio
import base64

import pytest

from cluster.api.resources import SECRETS
from cluster.backups.volumes import Volumes
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.membership.join import join
from tests.fakes.fake_member import FakeMember
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_history import MOVED, NAMES, running_application
from tests.federations.simulated.data_scenarios import observed_problems, protected_scenario
from tests.federations.simulated.data_sites import NAME

JOIN = "federate join east --kubeconfig FILE"


async def problems(api):
    return await observed_problems(api, (await api.list(CLUSTERS))["items"])


async def phases(api, name, seconds):
    seen = []
    for _ in range(seconds):
        await asyncio.sleep(1)
        seen.append((await api.get(CLUSTERS, name))["status"]["phase"])
    return seen


@pytest.mark.parametrize("pulls", [False, True])
async def test_a_slow_member_stays_reachable_and_its_loss_is_noticed_in_time(stack, pulls):
    if pulls:
        member = await stack.exits.enter_async_context(FakeMember("east"))
        await stack.exits.enter_async_context(stack.pulling(member))
    else:
        member = await stack.add("east")
    await stack.start_manager()
    await stack.wait_phase("east")

    member.behaves.latency = 3
    assert "Unreachable" not in await phases(stack.api, "east", 30)

    member.hang()
    assert (await phases(stack.api, "east", 14))[-1] == "Unreachable"
    assert [(each.reason, each.delay) for each in await problems(stack.api)] == [("MemberLost", 30)]


async def test_a_move_outlasts_a_source_that_stalls(tmp_path, monkeypatch):
    async with running_application(tmp_path, names=NAMES[:2], pulls=False) as history:
        east, restore, seen = history.sites["east"].member, Volumes.restore, []

        async def stall_first(*arguments, **options):
            if not seen:
                east.behaves.latency = 12
                seen.extend(await phases(history.stack.api, "east", 14))
                east.behaves.latency = 0
            return await restore(*arguments, **options)

        monkeypatch.setattr(Volumes, "restore", stall_first)
        await history.commands.command("east", "west", objects=MOVED, seconds=120).move()

        assert ("Unreachable" in seen, history.owner.name) == (True, "west"), seen
        history.check()


@protected_scenario(manifests.stateful_set(NAME), drills=False)
async def test_missing_credentials_are_named_with_their_remedy(app, first):
    await app.api.delete(SECRETS, "cluster-east", namespace=SYSTEM_NAMESPACE)

    for _ in range(8):
        await asyncio.sleep(5)
        found, holds = await problems(app.api), (await app.status())["holds"]
        assert {*(problem.command for problem in found), *(hold["command"] for hold in holds)} <= {"", JOIN}
    assert (found[0].reason, holds[0]["reason"], app.writers()) == ("CredentialsMissing", "CannotLogIn", ["east"])
    assert "MemberLost" not in [problem.reason for problem in found]

    await join(app.api, "east", app.east.member.config)
    assert (await app.protected())["origin"] == first["origin"]


async def test_rejected_credentials_are_no_lost_member(stack):
    await stack.add_real_members("east")
    expired = {"kubeconfig": None, "token": base64.b64encode(b"expired").decode()}

    await stack.api.patch(SECRETS, "cluster-east", {"data": expired}, namespace=SYSTEM_NAMESPACE)

    assert (await phases(stack.api, "east", 12))[-1] == "Unreachable"
    assert [(each.reason, each.command) for each in await problems(stack.api)] == [("CredentialsRejected", JOIN)]
