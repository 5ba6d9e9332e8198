"""What `federate protect` promises about the loss, a new bucket, the only master and its own removal."""

import asyncio
from dataclasses import replace

import pytest

from cluster.api.resources import CONFIG_MAPS, NODES
from cluster.data.kinds import SCHEDULES
from cluster.data.leases import fences
from cluster.settings import CONTROL_PLANE_LABEL
from federation.api.resources import PROPAGATION_POLICIES
from federation.applications.command.keys.choice import bucket_at
from federation.errors import FederateError, WrongInputError
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_history import CREDENTIALS
from tests.federations.simulated.data_protection import change_spec, install, protect, protector
from tests.federations.simulated.data_scenarios import observed_problems, protected_scenario
from tests.federations.simulated.data_sites import CLAIM, NAME, NAMESPACE
from tests.federations.simulated.generator.shapes import OUTSIDE_ENDPOINTS

DATABASE = manifests.stateful_set(NAME)


def bucket(name):
    return bucket_at(f"s3:http://127.0.0.1/{name}", dict.fromkeys(CREDENTIALS, "secret"))


def has_fence(site):
    return bool(fences.fences_in(site.member.get(CONFIG_MAPS, fences.NAME, fences.NAMESPACE)))


async def stays_protected(app, seconds):
    for _ in range(seconds):
        await asyncio.sleep(1)
        assert (await app.status())["holds"] == []


@protected_scenario(DATABASE, loss_seconds=15, drills=False)
async def test_copies_meet_the_lowest_limit_and_beyond_it_only_a_person_fails_over(app, first):
    await stays_protected(app, 10)
    app.east.is_idle = True
    await stays_protected(app, 30)
    await app.east.change(power=False)
    await app.runs_in(app.west, first)
    await app.east.change(power=True)
    await app.until(lambda status: status["state"] == "Protected" and status["standby"]["time"])
    lines = await protect(app.history, seconds=0, bucket=None)
    assert "  Lose at most 15 s of writes. Beyond that limit, only a person starts the failover." in lines

    app.history.bucket.full_nodes.add("east")
    await asyncio.sleep(20)
    assert (await app.status())["state"] == "AtRisk"
    await app.west.change(power=False)
    app.history.bucket.full_nodes.clear()

    status = await app.until(lambda status: status["state"] == "Blocked")
    await asyncio.sleep(30)
    assert (status["holds"][0]["reason"], app.writers()) == ("BackupTooOld", [])

    assert status["holds"][0]["command"] == f"federate data restore {NAMESPACE} -n {NAMESPACE} --waive loss-limit"
    await change_spec(app.history, maxLossSeconds=3600)
    assert (await app.runs_in(app.east, status))["lastRestore"]["copyTime"]


@protected_scenario(DATABASE, warm=False, loss_seconds=60, drills=False)
async def test_backups_meet_their_lowest_limit_and_a_new_bucket_counts_from_its_first_backup(app, first):
    history = app.history
    with pytest.raises(WrongInputError, match="backups without a warm standby cannot keep the loss within 59 s"):
        await protect(history, loss_seconds=59)
    await stays_protected(app, 25)

    lines = await protect(history, bucket=bucket("second"))

    [second] = (repository for url, repository in history.bucket.repositories.items() if "second" in str(url))
    assert (lines[-1], bool(second.snapshots)) == (f"Namespace {NAMESPACE} is Protected.", True)
    assert (await app.status())["prediction"]["since"] is not None

    await protect(history, seconds=0, bucket=bucket("third"))
    await app.east.change(power=False)
    await app.until(lambda status: "the earlier backups are in s3:http://127.0.0.1/second" in status["message"])
    assert "federate data use" not in (await app.status())["message"]


@protected_scenario(DATABASE, drills=False)
async def test_a_removal_follows_a_failover_during_its_question_and_waits_for_the_fence(app, first):
    lines, questions = [], []
    command = replace(await protector(app.history, lines), confirm=questions.append)
    request = app.api.request

    async def after_a_failover(*arguments, **options):
        """The user takes long to answer."""
        if len(questions) == 1 and app.api.request is after_a_failover:
            del app.api.request
            await app.uplink(app.east, up=False)
            await app.runs_in(app.west, first)
            await app.uplink(app.east, up=True)
            await app.until(lambda _: has_fence(app.west))
            app.west.member.behaves.throttled = 1
        return await request(*arguments, **options)

    app.api.request = after_a_failover
    with pytest.raises(FederateError, match="still has its fence"):
        await command.remove(NAMESPACE, dry_run=False)

    policy = await app.api.get(PROPAGATION_POLICIES, NAMESPACE, namespace=NAMESPACE)
    assert (len(questions), policy["spec"]["placement"]["clusterAffinity"]["clusterNames"]) == (2, ["west"])
    app.west.member.behaves.throttled = 0
    await command.remove(NAMESPACE, dry_run=False)
    assert not has_fence(app.west)


@protected_scenario(DATABASE, manifests.deployment("web", apart=[NAME]), nodes=2, warm=False, drills=False)
async def test_a_claim_on_the_only_master_is_at_risk_because_its_loss_would_not_fail_over(app, first):
    east = app.history.commands.members["east"]
    [node] = (claim["node"] for claim in first["claims"])
    [other] = {"east-1", "east-2"} - {node}

    async def label(name, value):
        await east.patch(NODES, name, {"metadata": {"labels": {CONTROL_PLANE_LABEL: value}}})

    await label(node, "")
    assert "move-volume CLUSTER shop/" in (await app.held_by("OnOnlyMaster"))["command"]
    await label(other, "")
    await app.protected()
    await label(other, None)
    await app.held_by("OnOnlyMaster")
    with pytest.raises(FederateError, match="the only master of east"):
        await protect(app.history)

    await app.east.change_node(node, power=False)
    await app.east.change(api=False)
    await asyncio.sleep(120)
    assert ((await app.status())["cluster"], app.writers()) == ("east", [])


@protected_scenario(DATABASE, warm=False, drills=False)
async def test_nothing_is_protected_from_a_stop_of_the_controller_manager_until_it_has_checked_again(app, first):
    await app.history.stack.stop_manager()
    status = await app.until(lambda status: status["state"] == "AtRisk", 41)
    assert [hold["reason"] for hold in status["holds"]] == ["ControllerSilent"]
    await app.history.commands.members["east"].delete(CONFIG_MAPS, fences.NAME, namespace=fences.NAMESPACE)

    await app.history.stack.start_manager()

    assert (await app.status())["state"] == "AtRisk"
    await app.protected()
    assert has_fence(app.east)
    await stays_protected(app, 45)


@protected_scenario(DATABASE, drills=False)
async def test_the_members_own_schedule_is_suspended_for_as_long_as_the_namespace_is_protected(app, first):
    spec = {"schedule": "@every 1h", "repository": {"url": "s3:http://127.0.0.1/own", "secretName": "shop-repository"}}
    member = app.history.commands.members["east"]
    await member.create(SCHEDULES, {"metadata": {"name": "backup"}, "spec": spec}, namespace=NAMESPACE)

    lines = await protect(app.history, seconds=0, bucket=None)

    assert any("Suspend BackupSchedule backup in east" in line for line in lines), lines
    assert (await member.get(SCHEDULES, "backup", namespace=NAMESPACE))["spec"]["suspend"]
    assert not (await member.get(SCHEDULES, NAMESPACE, namespace=NAMESPACE))["spec"].get("suspend")
    await (await protector(app.history, lines)).remove(NAMESPACE, dry_run=False)
    assert not (await member.get(SCHEDULES, "backup", namespace=NAMESPACE))["spec"]["suspend"]


@protected_scenario(DATABASE, warm=False, drills=False)
async def test_a_backup_of_changing_files_protects_nothing_unless_that_is_chosen_and_is_still_used(app, first):
    history = app.history
    history.bucket.changing_claims.add(CLAIM)
    await change_spec(history, schedule="@every 20s")
    assert (await app.held_by("BackupInconsistent"))["command"] == f"federate protect {NAMESPACE} --convert"
    assert (await app.status())["state"] == "AtRisk"
    assert "BackupFailed" in {problem.reason for problem in await observed_problems(app.api)}
    with pytest.raises(FederateError, match="--consistency live if such a copy is enough"):
        await protect(history, bucket=None)

    assert (await protect(history, bucket=None, consistency="Live"))[-1] == f"Namespace {NAMESPACE} is Protected."

    await change_spec(history, consistency=None)
    await app.held_by("BackupInconsistent")
    newest = (await app.status())["backupTime"]
    await app.east.change(power=False)
    assert (await app.runs_in(app.west, first))["lastRestore"]["backupTime"] >= newest


@protected_scenario(DATABASE, drills=False)
async def test_what_only_the_member_has_is_at_risk_until_it_is_taken_over_or_created_in_the_standby(app, first):
    await install(app.history, [manifests.deployment("web")])
    assert (await app.held_by("NotFederated"))["message"].startswith("Deployment web exists only in east")
    assert (await protect(app.history, bucket=None))[-1] == f"Namespace {NAMESPACE} is Protected."

    await install(app.history, [OUTSIDE_ENDPOINTS])
    assert (await app.held_by("NotFederated"))["message"].startswith("standby west lacks Endpoints ")
    await install(app.history, [OUTSIDE_ENDPOINTS], "west")
    await app.protected()
