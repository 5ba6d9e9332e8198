"""A member that is slow, or that the federation cannot log in to, is not treated like a lost site."""

import asyncio
import base64

import msgspec
import pytest

from cluster.api.resources import SECRETS, named
from cluster.client.kubeconfig import ClientConfig
from cluster.clock import utc_now
from cluster.data.copies.restic.volumes import Volumes
from cluster.data.leases import maintenance
from cluster.pki.authority import make_authority
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.membership.health import RESTART_SECONDS
from federation.membership.isolation.holds import CONFIRMED_LOST, confirmable_start
from federation.membership.join import join
from federation.membership.probe import RIGHTS_INTERVAL
from federation.membership.tokens import ROLE, kubeconfig_with
from tests.fakes.fake_member import FakeMember
from tests.federations.certificates import server_context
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

    assert set((await phases(stack.api, "east", 20))[6:]) == {"Suspect"}
    assert [(each.reason, each.command) for each in await problems(stack.api)] == [("CredentialsRejected", JOIN)]


async def test_a_member_that_has_withdrawn_the_federations_role_is_not_ready(stack):
    members = await stack.add_real_members("east")

    await members["east"].delete(named("clusterrolebindings.rbac.authorization.k8s.io"), ROLE)

    await asyncio.sleep(RIGHTS_INTERVAL + 6)
    await stack.stop_manager()
    await stack.start_manager()
    assert set(await phases(stack.api, "east", 12)) == {"Suspect"}
    assert [(each.reason, each.command) for each in await problems(stack.api)] == [("CredentialsRejected", JOIN)]
    await stack.join(members)


@pytest.mark.parametrize(
    ("reason", "phase"), [("provision upgrade", "Suspect"), ("provision os-update reboots 1", "Unreachable")]
)
async def test_a_command_gets_time_to_restart_the_api_server(stack, reason, phase):
    east = await stack.add("east")
    await stack.start_manager()
    await stack.wait_phase("east")
    announced = {"maintenance": [msgspec.to_builtins(maintenance.new_announcement(reason))]}
    await stack.api.patch(CLUSTERS, "east", {"status": announced}, subresource="status")
    await asyncio.sleep(1)

    await east.crash()

    seen = await phases(stack.api, "east", int(RESTART_SECONDS) + 5)
    assert (set(seen[10:-10]), seen[-1]) == ({phase}, "Unreachable")


async def test_one_master_that_is_not_ready_is_no_lost_member(stack):
    async with FakeMember("first") as first, FakeMember("second") as second:
        await join(stack.api, "east", ClientConfig(servers=(first.url, second.url)))
        await stack.start_manager()
        await stack.wait_phase("east")

        first.behaves.error_burst = 10_000

        assert set(await phases(stack.api, "east", 12)) == {"Ready"}
        await stack.stop_manager()


@protected_scenario(manifests.stateful_set(NAME), drills=False)
async def test_another_certificate_starts_no_failover_until_the_loss_is_confirmed(app, first):
    async with FakeMember(tls=server_context(make_authority("stranger", now=utc_now()))) as stranger:
        await app.history.stack.use_tls(stranger.config)
        known = make_authority("east", now=utc_now()).certificate_pem
        kubeconfig = kubeconfig_with(ClientConfig(servers=(stranger.url,), ca_data=known), "token")
        await app.api.patch(
            SECRETS, "cluster-east", {"stringData": {"kubeconfig": kubeconfig.decode()}}, namespace=SYSTEM_NAMESPACE
        )

        await app.keeps_running(app.east, 60)
        await app.east.change(power=False)
        assert set(await phases(app.api, "east", 60)) == {"Suspect"}
        [hold, *_] = (await app.status())["holds"]
        assert (hold["reason"], hold["command"], await app.results()) == ("CannotLogIn", JOIN, [])
        assert "unknown authority" in hold["message"]
        assert "`federate confirm-lost east`" in hold["message"]

        confirmation = {CONFIRMED_LOST: confirmable_start(await app.api.get(CLUSTERS, "east"))}
        await app.api.patch(CLUSTERS, "east", {"metadata": {"annotations": confirmation}})

        await app.runs_in(app.west, after=first)
        assert set(await phases(app.api, "east", 10)) == {"Unreachable"}
        assert not stranger.requests
