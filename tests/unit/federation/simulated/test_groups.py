"""Applications that span namespaces, in a whole simulated federation."""

import asyncio
from unittest import mock

import pytest

from cluster.api.resources import DEPLOYMENTS, NAMESPACES, PODS, SECRETS
from cluster.clock import utc_now
from cluster.data.backups.isolation.objects import namespace_name
from cluster.data.errors import BackupError
from cluster.data.kinds import DRILLS, SCHEDULES
from cluster.machinery.objects import Key, labels_of
from cluster.machinery.status_errors import Forbidden
from cluster.machinery.timestamps import format_time
from federation.api.resources import DATA_OPERATIONS, PROPAGATION_POLICIES
from federation.applications.command.options import Options
from federation.applications.inventory.services import OPTIONAL_SERVICES
from federation.applications.standby.updates import WarmStandbys
from federation.errors import FederateError, WrongInputError
from federation.host.data import operate
from federation.host.deletions import find_deletion, restore
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_groups import FRONT, Group, front_end, front_pods, install_in
from tests.federations.simulated.data_history import MOVED
from tests.federations.simulated.data_protection import BUCKET, change_spec, lasting_pods, protector
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.moved_database import Killed
from tests.federations.simulated.stack import background

DATABASE = manifests.stateful_set(NAME), manifests.service(NAME)
USE = f"Deployment wiki/web uses Service {NAMESPACE}/{NAME} (named in the variable DATABASE)"
JOIN = f"federate protect {FRONT} {NAMESPACE}"


@protected_scenario(*DATABASE, drills=False)
async def test_the_plan_the_status_a_move_and_a_removal_name_a_service_of_another_namespace(app, before):
    history, lines = app.history, []
    for cluster in ("east", "west"):
        await install_in(history, "tools", [manifests.deployment("traces"), manifests.service("traces")], cluster)
    await install_in(history, FRONT, front_end(("files",), host=f"traces.tools,absent.tools,{NAME}.{NAMESPACE}"))
    await asyncio.sleep(15)
    command, options = await protector(history, lines), Options(namespace=FRONT, bucket=BUCKET, drills=False)

    with pytest.raises(FederateError) as error:
        await command.protect(options, 600)
    assert f"{USE}, which does not run in west" in error.value.why
    assert f"  {USE}, which does not run in west. The namespace stays AtRisk unless you run `{JOIN}`." in lines
    assert "tools/" not in str(lines)
    limits = (await command.preview(Options(namespace=NAMESPACE)))["limits"]
    assert f"{USE}, and does not fail over with it." in limits

    moved = await history.commands.command("east", "west", objects=MOVED).move(dry_run=True)
    assert f"{USE}, and stays in east without it" in moved["warnings"]
    await command.remove(NAMESPACE, dry_run=True)
    assert f"Warning: {USE}, which will no longer fail over." in lines

    optional = {"metadata": {"annotations": {OPTIONAL_SERVICES: f"{NAMESPACE}/{NAME}"}}}
    await app.api.patch(SCHEDULES, FRONT, optional, namespace=FRONT)
    await command.protect(options, 600)
    assert lines[-1] == f"Namespace {FRONT} is Protected."


async def join(app, *claims, drills=False):
    """Install the front end on another node than the database, and protect both together."""
    history, lines = app.history, []
    app.east.nodes.cordon(app.east.node_of(), on=len(app.east.machines) > 1)
    await install_in(history, FRONT, list(map(manifests.with_instant_copies, front_end(claims))))
    await asyncio.sleep(15)
    app.east.nodes.cordon(app.east.node_of(), on=False)
    pods, command = (lasting_pods(history), front_pods(app.east)), await protector(history, lines)
    await command.protect(Options(namespace=FRONT, group=[NAMESPACE], bucket=BUCKET, drills=drills), 600)
    assert (lasting_pods(history), front_pods(app.east)) == pods
    assert not [line for line in lines if "uses Service" in line]
    await asyncio.sleep(35)
    return Group(history)


async def results(group):
    return [(each["spec"]["type"], each["status"].get("result")) for each in await group.operations()]


@protected_scenario(*DATABASE, nodes=2, drills=False)
async def test_a_front_end_without_claims_follows_its_database_from_a_dead_node_back_and_from_a_lost_site(app, before):
    group, node = await join(app), app.east.node_of()
    await change_spec(app.history, FRONT, savedObjects=None)
    await app.api.patch(SCHEDULES, FRONT, {"spec": {"savedObjects": None}}, namespace=FRONT)  # as with 0.4.0
    await asyncio.sleep(15)
    status = await group.status()
    assert (
        "  wiki: if east or one of its nodes is lost, the application starts in west, and has no claims to lose"
        in status
    )
    assert status[0].startswith(f"Data of {NAMESPACE}/{NAMESPACE}, {FRONT}/{FRONT}: in east;"), status
    assert (status[0].endswith("; Protected"), (await app.status())["origin"]) == (True, before["origin"]), status

    await app.east.change_node(node, power=False)
    after = await group.runs_in(app.west, seconds=60)
    assert await results(group) == [("Failover", "Succeeded")]
    assert (after[FRONT]["lastRestore"]["lossless"], after[FRONT]["unmergedWrites"]) == (True, [])
    assert not front_pods(app.east)

    await app.east.change_node(node, power=True)
    await group.runs_in(app.west, "Protected")
    count = len(app.history.writes)
    moved = await app.history.commands.command("west", "east", objects=MOVED, seconds=60).move()
    assert "Deployment.apps wiki/web" in moved["objects"]
    await group.runs_in(app.east, "Protected")
    assert count - 1 in app.east.volume

    await asyncio.sleep(35)
    await app.east.change(power=False)
    await group.runs_in(app.west, seconds=45)
    assert await results(group) == [("Failover", "Succeeded"), ("Move", "Succeeded"), ("Failover", "Succeeded")]


@protected_scenario(*DATABASE, nodes=2, drills=False)
async def test_two_namespaces_with_claims_go_back_together_hand_over_and_separate(app, before):
    group, key = await join(app, "files"), Key(FRONT, FRONT)
    group.write(app.east, 1)
    count = len(app.history.writes)
    await asyncio.sleep(75)
    at = format_time(utc_now())
    group.write(app.east, 2)
    await asyncio.sleep(10)
    lost = len(app.history.writes) - 1
    await operate(app.api, key, {"type": "Restore", "at": at}, lambda _: None)
    restored = await group.runs_in(app.east, "Protected")
    assert (group.files(app.east), count in app.east.volume, lost in app.east.volume) == ((1,), True, False)

    *command, undo_at, alone = restored[FRONT]["lastRestore"]["undo"].split()
    assert (command[-1], alone) == ("--at", "--alone")
    await operate(app.api, key, {"type": "Restore", "at": undo_at}, lambda _: None, alone=True)
    undone = await group.runs_in(app.east, "Protected")
    assert (group.files(app.east), undone[NAMESPACE]["origin"]) == ((1, 2), restored[NAMESPACE]["origin"])
    with pytest.raises(WrongInputError, match=f"in a group with {NAMESPACE}, which it must not leave behind"):
        await operate(app.api, key, {"type": "Restore", "to": "west"}, lambda _: None, alone=True)

    await asyncio.sleep(35)
    await app.east.change_node(app.east.node_of(), power=False)
    await asyncio.sleep(12)
    group.write(app.east, 3)
    after = await group.runs_in(app.west, seconds=60)
    assert (group.files(app.west), after[FRONT]["lastRestore"]["lossless"]) == ((1, 2, 3), True)
    assert after[FRONT]["lastRestore"]["copyTime"]

    lines, pods = [], front_pods(app.west)
    await (await protector(app.history, lines)).leave(FRONT, dry_run=False)
    assert f"Warning: {USE}, and will be AtRisk." in lines
    await asyncio.sleep(10)
    apart = await group.summaries()
    assert [(each["group"], each["origin"]) for each in apart.values()] == [
        ([], each["origin"]) for each in after.values()
    ]
    assert "UsesOtherNamespace" in [hold["reason"] for hold in apart[FRONT]["holds"]]
    assert front_pods(app.west) == pods


@protected_scenario(*DATABASE, drills=False)
async def test_a_tenant_needs_rights_in_both_and_a_deleted_part_comes_back_beside_the_other(app, before):
    name, policy = "own", {"resourceSelectors": [{"apiVersion": SCHEDULES.api_version, "kind": SCHEDULES.kind}]}
    policy["failover"] = {"data": {"backupSchedule": name, "group": [NAMESPACE, FRONT]}}
    with pytest.raises(Forbidden, match=f'in the namespace "{FRONT}"'):
        await app.tenant.create(
            PROPAGATION_POLICIES, {"metadata": {"name": name, "namespace": NAMESPACE}, "spec": policy}
        )
    group = await join(app, "files")
    group.write(app.east, 1)
    part = {"namespace": FRONT, "schedule": FRONT, "replaces": [(await group.summaries())[FRONT]["origin"]]}
    spec = {"type": "Restore", "schedule": NAMESPACE, "replaces": [before["origin"]], "group": [part]}
    with pytest.raises(Forbidden, match=f'in the namespace "{FRONT}"'):
        await app.tenant.create(DATA_OPERATIONS, {"metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec})

    await app.api.delete(NAMESPACES, FRONT)
    assert f"namespace {FRONT} in its group" in (await app.held_by("GroupIncomplete"))["message"]
    await app.history.commands.command("east", "west", objects=MOVED, seconds=60).move()
    async with asyncio.timeout(400):
        await restore(app.api, await find_deletion(app.api, FRONT), lambda _: None)
    await group.runs_in(app.west, "Protected")
    assert group.files(app.west) == (1,)


@protected_scenario(*DATABASE)
async def test_one_drill_starts_both_and_a_namespace_without_claims_keeps_its_saved_secret(app, before):
    history, seen = app.history, set()
    secret = {"metadata": {"name": "session", "namespace": FRONT}, "data": {"key": "aw=="}}
    await install_in(history, FRONT, [])
    await history.commands.members["east"].create(SECRETS, secret)

    async def watch_drills():
        while True:
            await asyncio.sleep(0.5)
            pods = [pod for pod in app.west.member.objects(PODS) if labels_of(pod).get("app") in (NAME, "web")]
            seen.add(frozenset(pod["metadata"]["namespace"] for pod in pods))

    async with background(watch_drills()):
        group = await join(app, drills=None)
    assert {namespace_name(NAMESPACE), namespace_name(FRONT)} in seen
    drills = [app.west.member.get(DRILLS, name, name) for name in (NAMESPACE, FRONT)]
    assert [(each["spec"]["group"], each["status"]["lastResult"]["result"]) for each in drills] == [
        ([NAMESPACE, FRONT], "Passed")
    ] * 2

    await app.east.change(power=False)
    after = (await group.runs_in(app.west, seconds=60))[FRONT]
    assert "it has no claims, and its saved objects are from" in after["lastRestore"]["message"]
    assert after["unmergedWrites"] == []
    assert app.west.member.get(SECRETS, "session", FRONT)["data"] == {"key": "aw=="}


@protected_scenario(manifests.stateful_set(NAME), manifests.service(NAME, 5432), drills=False)
async def test_a_killed_move_returns_both_and_one_published_name_speaks_for_a_site_that_is_cut_off(app, before):
    group, commands = await join(app, "files"), app.history.commands
    group.write(app.east, 1)
    with pytest.raises(Killed):
        await commands.command("east", "west", objects=MOVED, seconds=60, last_line="The application is ready").move()
    await commands.command("east", "west", objects=MOVED, seconds=60).roll_back()
    await group.runs_in(app.east, "Protected")
    assert (group.files(app.east), app.has_all_writes(app.east)) == ((1,), True)

    await asyncio.sleep(35)
    await app.east.change(link=False)
    await app.until(lambda status: (status["operation"] or {}).get("stage") == "Restoring")
    await app.history.restart()
    await group.runs_in(app.west)
    assert (group.files(app.west), front_pods(app.east), app.writers()) == ((1,), set(), ["west"])
    assert await results(group) == [("Move", "RolledBack"), ("Failover", "Succeeded")]


@protected_scenario(*DATABASE, nodes=2, drills=False)
async def test_a_front_end_follows_although_no_node_is_left_for_its_last_backup(app, before):
    group = await join(app)
    for node in app.east.machines:
        app.east.nodes.cordon(node)

    await app.east.change_node(app.east.node_of(), power=False)

    after = await group.runs_in(app.west, seconds=100)
    assert (await results(group), after[FRONT]["lastRestore"]["lossless"]) == ([("Failover", "Succeeded")], False)


@protected_scenario(*DATABASE, nodes=2, drills=False)
async def test_a_requested_restore_needs_no_force_for_that_front_end(app, before):
    group = await join(app)
    for node in app.east.machines:
        app.east.nodes.cordon(node)
    await app.east.change_node(app.east.node_of(), power=False)
    await app.until(lambda status: status["deadNodes"])

    await operate(app.api, Key(NAMESPACE, NAMESPACE), {"type": "Restore"}, lambda _: None)

    await group.runs_in(app.west)
    assert ("Failover", "Succeeded") not in await results(group)


@protected_scenario(*DATABASE, nodes=2, drills=False)
async def test_a_front_end_with_claims_follows_although_its_last_copy_fails(app, before):
    group, update = await join(app, "files"), WarmStandbys.update
    group.write(app.east, 1)
    await asyncio.sleep(15)

    async def fails_when_stopped(standbys, key, cluster, state, situation):
        if key.namespace == FRONT and state.stopped:
            raise BackupError("the disk is full")
        return await update(standbys, key, cluster, state, situation)

    with mock.patch.object(WarmStandbys, "update", fails_when_stopped):
        await app.east.change_node(app.east.node_of(), power=False)
        front = (await group.runs_in(app.west, seconds=100))[FRONT]

    assert await results(group) == [("Failover", "Succeeded")]
    assert (group.files(app.west), front["lastRestore"]["lossless"]) == ((1,), False)
    assert [each["cluster"] for each in front["unmergedWrites"]] == ["east"]


@protected_scenario(*DATABASE, drills=False)
async def test_a_namespace_without_pods_gets_no_database_stopped_while_only_the_api_server_is_down(app, before):
    group = await join(app)
    await app.api.patch(DEPLOYMENTS, "web", {"spec": {"replicas": 0}}, namespace=FRONT)
    await asyncio.sleep(15)

    await app.east.change(api=False)
    await app.keeps_running(app.east, 50)
    await app.api.patch(DEPLOYMENTS, "web", {"spec": {"replicas": 1}}, namespace=FRONT)  # no Pod can start
    await app.keeps_running(app.east, 40)
    await app.east.change(api=True)

    await group.runs_in(app.east, "Protected")
    assert (await results(group), len(app.east.started)) == ([("Failover", "Canceled")], 1)


@protected_scenario(*DATABASE, drills=False)
async def test_a_namespace_with_only_a_cron_job_says_nothing_about_its_site_and_follows_when_that_is_lost(app, before):
    kind, report = manifests.cron_job("report", 30)
    report["spec"]["jobTemplate"]["spec"]["template"]["metadata"] = {}
    await install_in(app.history, FRONT, [(kind, report)])
    await (await protector(app.history, [])).protect(
        Options(namespace=FRONT, group=[NAMESPACE], bucket=BUCKET, drills=False), 600
    )
    await asyncio.sleep(35)

    await app.east.change(api=False)
    await app.keeps_running(app.east, 90)
    await app.east.change(power=False)

    await app.runs_in(app.west, before)
    assert {each["cluster"] for each in (await Group(app.history).summaries()).values()} == {"west"}


@protected_scenario(*DATABASE, nodes=2, drills=False)
async def test_a_front_end_that_still_renews_follows_a_database_that_was_lost_with_the_api_server(app, before):
    group = await join(app)

    await app.east.change_node(app.east.node_of(), power=False)
    await app.east.change(api=False)

    await group.runs_in(app.west, seconds=110)
    assert not front_pods(app.east)


@protected_scenario(*DATABASE, drills=False)
async def test_a_plan_knows_the_receivers_of_the_whole_group_and_names_no_shadow_of_a_deployment(app, before):
    await join(app, "files")
    options = Options(namespace=NAMESPACE, receivers={"webhook": "https://127.0.0.1/hook"})

    plan = str(await (await protector(app.history, lines := [])).preview(options)) + str(lines)

    assert [text for text in ("No receiver", "ReplicaSet") if text in plan] == []
    assert "GiB in the standby" in plan
