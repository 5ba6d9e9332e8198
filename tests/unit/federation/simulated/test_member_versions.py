"""Members and agents report their versions. Nothing relies on one that is too old, and nothing stops there."""

import asyncio
from types import SimpleNamespace
from unittest import mock

import pytest

from cluster.api.resources import CONFIG_MAPS
from cluster.data.leases import fences
from cluster.machinery.objects import name_of
from cluster.version import PREVIOUS, VERSION
from federation.api.resources import CLUSTERS
from federation.errors import FederateError, WrongInputError
from federation.host.versions import require_supported_federation, version_warnings
from federation.membership import agents, versions
from federation.membership.fleet import Fleet
from federation.membership.join import JoinError, join
from federation.membership.versions import OLDER, upgrade_problem
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.peculiarities import Peculiarities
from tests.federations.simulated.data_applications import stateful_set
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.installed import installed_apiserver
from tests.federations.simulated.releases import run_release
from tests.federations.simulated.stack import running_apiserver
from tests.long_runs import long_run

DATABASE = stateful_set(NAME)
FACTS_SECONDS = 40


async def warnings_of(app):
    clusters = {name_of(cluster): cluster for cluster in app.history.clusters()}
    members = {name: SimpleNamespace(client=client) for name, client in app.history.commands.members.items()}
    return await version_warnings(Fleet(app.api, clusters, members))


@protected_scenario(DATABASE, drills=False)
async def test_an_application_keeps_running_in_members_that_are_too_old_and_survives_after_their_upgrade(app, before):
    run_release(app.east.member, "0.4.0")
    run_release(app.west.member, "0.4.0")
    east, in_east, west, in_west = await warnings_of(app)
    assert ("provision upgrade east" in east, "provision upgrade west" in west) == (True, True)
    assert f"{NAMESPACE}/{NAMESPACE} keeps running in east" in in_east
    assert "cannot fail over to west" in in_west

    await app.keeps_running(app.east, FACTS_SECONDS)
    assert (await app.held_by("OutdatedMember"))["command"] == "provision upgrade east"
    assert app.east.member.get(CONFIG_MAPS, fences.NAME, fences.NAMESPACE) is None
    with pytest.raises(FederateError, match="must be upgraded first"):
        await app.operate("Restore", to="west")

    app.history.bucket.is_down = True  # the nodes need no lease while their API server restarts
    await app.east.change(api=False)
    await app.keeps_running(app.east, 70)
    app.history.bucket.is_down = False
    run_release(app.east.member, VERSION)
    await app.east.change(api=True)
    await app.keeps_running(app.east, 60)
    status = await app.status()
    assert (status["state"], status["holds"][0]["command"]) == ("AtRisk", "provision upgrade west")

    run_release(app.west.member, PREVIOUS)
    await app.protected()
    await app.east.change(power=False)
    await app.runs_in(app.west, before)


@long_run
@protected_scenario(DATABASE, drills=False)
async def test_an_application_leaves_a_lost_member_that_is_too_old_only_on_request(app, before):
    run_release(app.east.member, "0.5.0")
    await app.held_by("OutdatedMember")
    await app.east.change(power=False)
    await asyncio.sleep(120)
    assert (app.writers(), await app.results()) == ([], [("Failover", None)])
    assert "if it is lost, run `federate data restore" in (await app.held_by("OutdatedMember"))["message"]

    await app.operate("Restore", waive=["Fencing"])
    await app.runs_in(app.west, before)


async def test_the_status_has_the_oldest_version_of_a_member_and_that_of_its_agent(tmp_path):
    async def shown():
        await asyncio.sleep(FACTS_SECONDS)
        cluster = await stack.api.get(CLUSTERS, "north")
        problem = upgrade_problem(cluster)
        return cluster["status"]["hanseVersion"], cluster["status"]["agentVersion"], problem and problem.command

    async with running_apiserver(tmp_path) as stack, FakeMember("north", Peculiarities(nodes=1)) as north:
        run_release(north, "0.4.0")
        with pytest.raises(JoinError, match="upgrade it first"):
            await join(stack.api, "north", north.config)

        await stack.start_manager()
        async with stack.pulling(north, tunnel=True):
            assert await shown() == (OLDER, VERSION, "provision upgrade north")
            run_release(north, VERSION, on_nodes=False)
            assert await shown() == (OLDER, VERSION, "provision upgrade north")

            with (
                mock.patch.object(agents, "VERSION", ""),
                mock.patch("federation.membership.facts.collect", mock.AsyncMock(return_value={})),
            ):
                run_release(north, VERSION)
                assert await shown() == (VERSION, OLDER, "federate join north --pull --kubeconfig FILE")
                await stack.api.patch(CLUSTERS, "north", {"status": {"caBundle": "YQ=="}}, subresource="status")
                assert await shown() == (VERSION, PREVIOUS, None)


async def test_federate_asks_for_the_upgrade_of_a_control_plane_that_is_too_old(tmp_path):
    async with installed_apiserver(tmp_path) as stack:
        await stack.use_tls(stack.config)
        assert await versions.federation_version(stack.api) == VERSION
        with mock.patch.object(versions, "VERSION_FIELD", "unreported"):
            assert await versions.federation_version(stack.api) == PREVIOUS
            await require_supported_federation(None)

        older = mock.patch("federation.host.versions.federation_version", return_value=OLDER)
        with older, pytest.raises(WrongInputError, match="federate upgrade"):
            await require_supported_federation(None)
