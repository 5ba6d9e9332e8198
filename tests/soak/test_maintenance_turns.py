"""A simulated federation maintains one site at a time, and moves applications out of the way."""

import asyncio
import contextlib
import dataclasses
from unittest import mock

import pytest

from cluster.api.resources import SECRETS
from cluster.client.rest import ApiClient
from cluster.machinery.objects import name_of
from cluster.notifications import receivers
from cluster.process.environment import collect_garbage_rarely
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTER_REMEDIES, DNS_RECORD_SETS
from federation.applications.command.options import Options
from federation.applications.operations.moves import steps
from federation.dns.recordsets import RecordSet, Target, to_spec
from federation.membership.leave import leave
from federation.membership.remedies import is_announced, is_drained
from federation.membership.turns import Phase, turn_of
from federation.migration.promote import Refused
from federation.problems import reporter
from provisioner.actions.os_update.turn import FederationTurn
from provisioner.errors import ProvisionError
from tests.fakes.notification_receiver import serving
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_groups import FRONT, Group, front_end, install_in
from tests.federations.simulated.data_history import MOVED as OBJECTS
from tests.federations.simulated.data_protection import BUCKET, change_spec, protector
from tests.federations.simulated.data_scenarios import observed_problems, protected_scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.generator.histories import draw_history
from tests.federations.simulated.generator.run import run_history
from tests.federations.simulated.generator.shapes import SMALL
from tests.federations.simulated.staged_application import put
from tests.federations.simulated.windows import Window
from tests.seeds import seeds

pytestmark = pytest.mark.timeout(800)
DATABASE = manifests.stateful_set(NAME), manifests.service(NAME)
MOVED = ("Move", "Succeeded")


@pytest.fixture(autouse=True)
def _quickly():
    collect_garbage_rarely()


def east(app):
    return next(cluster for cluster in app.history.clusters() if name_of(cluster) == "east")


async def granted(site, downtime=300):
    (window := Window(site)).open(downtime)
    assert await window.is_granted(), window.refusal
    return window


async def problems(app):
    found = await observed_problems(app.api, app.history.clusters())
    return {problem.reason: problem for problem in found}


@protected_scenario(*DATABASE)
async def test_the_application_leaves_and_returns_and_its_standby_waits_for_that(app, before):
    first = await granted(app.east)
    assert (app.writers(), is_drained(east(app))) == (["west"], True)
    (second := Window(app.west)).open()

    await app.east.change(power=False)
    await app.history.restart()
    await app.keeps_running(app.west, 60)
    assert "cluster east is being maintained" in second.refusal
    found = await problems(app)
    assert "boot the previous kernel" in found["MemberLost"].message
    assert {problem.delay for problem in found.values()} == {600}, found

    await app.east.change(power=True)
    first.close()
    assert await second.is_granted(), turn_of(east(app))
    await app.west.change(power=False)
    await app.keeps_running(app.east, 30)
    assert (await app.results(), app.has_all_writes(app.east)) == ([MOVED] * 2, True)


@protected_scenario(*DATABASE, drills=False)
async def test_a_site_that_does_not_boot_causes_one_message(app, before):
    with mock.patch.object(reporter, "_accepts_connections", mock.AsyncMock(return_value=True)) as accepts:
        await app.history.stack.stop_manager()
        await app.history.stack.start_manager("--multicluster-services=false", "--other-host=h2=https://127.0.0.1:1")
        async with serving() as listener:
            await put(
                app.api, SECRETS, SYSTEM_NAMESPACE, receivers.NAME, stringData={"webhook": f"{listener.url}/hook"}
            )
            window = await granted(app.east)

            accepts.return_value = False
            await app.east.change(power=False)
            await app.keeps_running(app.west, 1000)

            assert listener.told() == [("firing", "MemberLost", "east")], listener.bodies()
            assert all(text in listener.bodies()[0]["message"] for text in ("previous kernel", "h2", "no standby"))
            accepts.return_value = True
            await app.east.change(power=True)
            window.close()
            await app.until(lambda _: not turn_of(east(app)))
            await asyncio.sleep(45)
            assert listener.told()[1:] == [("resolved", "MemberLost", "east")], listener.bodies()


@protected_scenario(*DATABASE, drills=False)
async def test_a_move_whose_application_does_not_become_ready_is_rolled_back(app, before):
    [machine] = app.west.machines.values()
    report = machine._report

    def never_ready(uid, pod):
        if uid in machine.processes and name_of(pod) == f"{NAME}-0":
            machine.processes[uid].is_ready = False
        report(uid, pod)

    (window := Window(app.east)).open()
    with mock.patch.object(machine, "_report", never_ready):
        await app.until(lambda _: (turn := turn_of(east(app))) and turn.phase in (Phase.FAILED, Phase.GRANTED), 600)

    assert "cannot move" in window.refusal
    assert (await app.results(), app.writers()) == ([("Move", "RolledBack")], ["east"])
    assert app.has_all_writes(app.east)


@protected_scenario(*DATABASE, drills=False, recovery_seconds=120)
async def test_an_application_that_accepts_the_reboot_stays_and_a_lost_host_delays_it(app, before):
    with mock.patch.object(reporter, "_accepts_connections", mock.AsyncMock(return_value=True)) as accepts:
        await app.history.stack.stop_manager()
        await app.history.stack.start_manager("--multicluster-services=false", "--other-host=h2=https://127.0.0.1:1")
        window = await granted(app.east, 100)
        accepts.return_value = False
        await app.until(lambda _: "host h2 of the federation does not respond" in window.refusal)
        accepts.return_value = True
        assert await window.is_granted()

        await app.east.change(power=False)
        await asyncio.sleep(130)
        await app.east.change(power=True)
        window.close()
        await app.until(lambda _: app.writers() == ["east"] and not turn_of(east(app)))
        assert await app.results() == []


@protected_scenario(*DATABASE, drills=False, recovery_seconds=120)
async def test_a_window_waits_until_resolvers_have_forgotten_the_member(app, before):
    record = RecordSet("www.example.com", "A", 200, (Target("192.0.2.1", "west"),))
    await app.api.create(
        DNS_RECORD_SETS, {"metadata": {"name": "www", "namespace": NAMESPACE}, "spec": to_spec([record])}
    )
    (window := Window(app.east)).open(100)
    await app.until(lambda _: "clients are leaving east" in window.refusal)
    assert not await window.is_granted(220)
    assert await window.is_granted(20)


@protected_scenario(manifests.quorum(NAME), nodes=3, drills=False)
async def test_a_quorum_stays_and_a_former_member_needs_no_permission(app, before):
    other = Window(app.west)
    await granted(app.east)
    assert await app.results() == []

    assert "has not allowed" in other.refusal
    await leave(app.api, "west", force=True)
    assert other.refusal == "no federation has answered"


@protected_scenario(*DATABASE, drills=False)
async def test_a_failed_move_is_reported_and_not_repeated_and_the_other_site_continues(app, before):
    (window := Window(app.east)).open()
    with mock.patch.object(steps._Move, "_copy_while_running", side_effect=Refused("the disk is full")):
        await app.until(lambda _: (turn := turn_of(east(app))) and turn.phase == Phase.FAILED)
    other = await granted(app.west)

    assert "to west: the disk is full" in window.refusal
    assert "the disk is full" in (await problems(app))["MaintenanceFailed"].message
    assert (await app.results(), app.writers()) == ([("Move", "RolledBack")], ["east"])
    other.close()
    window.open()
    assert await window.is_granted(), window.refusal
    assert (await app.results(), app.has_all_writes(app.west)) == ([MOVED], True)


@protected_scenario(*DATABASE, drills=False)
async def test_a_remedy_acts_only_after_a_group_has_left(app, before):
    await install_in(app.history, FRONT, front_end())
    await asyncio.sleep(15)
    await (await protector(app.history, [])).protect(
        Options(namespace=FRONT, group=[NAMESPACE], bucket=BUCKET, drills=False), 600
    )
    spec = {"clusterAffinity": {"clusterNames": ["east"]}, "traffic": "Drain", "downtimeSeconds": 600}

    await put(app.api, CLUSTER_REMEDIES, "", "new-disk", spec=spec)
    await app.until(lambda _: is_drained(east(app)))
    await Group(app.history).runs_in(app.west, seconds=1)
    await app.api.delete(CLUSTER_REMEDIES, "new-disk")
    await app.until(lambda _: not turn_of(east(app)))

    await Group(app.history).runs_in(app.east, seconds=1)
    assert (await app.results(), app.has_all_writes(app.east)) == ([MOVED] * 2, True)


@protected_scenario(*DATABASE, drills=False)
async def test_each_site_keeps_one_old_copy_and_those_of_other_moves(app, before):
    await change_spec(app.history, schedule="@every 20s")
    for route in (("east", "west"), ("west", "east")):
        await app.history.commands.command(*route, objects=OBJECTS, seconds=60).move()
        await app.protected()
    window = Window(app.east)
    for _ in range(2):
        window.open()
        assert await window.is_granted(), window.refusal
        window.close()
        await app.until(lambda status: not turn_of(east(app)) and status["state"] == "Protected")
        await asyncio.sleep(30)
        kept = [[name for name in site.claims() if "standby" not in name] for site in (app.east, app.west)]
        assert list(map(len, kept)) == [3, 2], kept
    assert app.has_all_writes(app.east)


@protected_scenario(manifests.database(NAME), drills=False)
async def test_the_database_of_an_operator_switches_over_and_back(app, before):
    kind, rule = manifests.DATABASE_RULE
    await put(app.api, kind, "", NAME, **rule)
    window = await granted(app.east)
    assert app.writers() == ["west"]

    window.close()
    await app.until(lambda _: not turn_of(east(app)))
    assert (await app.results(), app.has_all_writes(app.east)) == ([("Restore", "Succeeded")] * 2, True)


@contextlib.asynccontextmanager
async def command_in(site):
    """Yield the turn of `provision os-update` in a site that has no window."""
    async with ApiClient(site.member.config) as client:
        yield FederationTurn(client, 300, print)


@protected_scenario(*DATABASE, drills=False)
async def test_the_commands_of_two_members_take_turns_and_one_answer_suspends_the_failover(app, before):
    async with command_in(app.east) as first, command_in(app.west) as second:
        await first.take()
        waiting = asyncio.create_task(second.take())
        await first.confirm("east-1")
        await asyncio.sleep(60)
        assert (app.writers(), waiting.done(), is_announced(east(app))) == (["west"], False, True)
        assert not east(app)["status"].get("maintenance"), "the second ConfigMap is not needed"

        async with command_in(app.east) as resumed:  # the first has been killed
            assert await resumed.is_open()
            await resumed.take()
            await resumed.end()
        await waiting
        await second.end()

    await app.until(lambda _: not any(map(turn_of, app.history.clusters())))
    assert (await app.results(), app.has_all_writes(app.east)) == ([MOVED] * 2, True)


@protected_scenario(*DATABASE, drills=False)
async def test_a_command_uses_the_turn_of_a_remedy_and_needs_a_running_federation(app, before):
    spec = {"clusterAffinity": {"clusterNames": ["west"]}, "downtimeSeconds": 600}
    await put(app.api, CLUSTER_REMEDIES, "", "new-disk", spec=spec)
    async with command_in(app.west) as command:
        await command.take()
        await command.confirm("west-1")

        await app.history.stack.stop_manager()

        with pytest.raises(ProvisionError, match="--no-turn"):
            await command.confirm("west-2")
        await app.history.stack.start_manager("--multicluster-services=false")


@pytest.mark.parametrize("number", seeds(12))
def test_a_history_with_windows_holds_all_properties(number):
    """Two sites want to reboot, and the application's objective allows no reboot."""
    shape = dataclasses.replace(SMALL, fencing=True, is_quick=True, copy_seconds=10, has_probes=number % 2 == 0)
    run_history(draw_history(number, shape, first="windows", ending="repair"))
