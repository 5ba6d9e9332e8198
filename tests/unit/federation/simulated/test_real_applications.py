"""Applications with several workloads, an operator or replicas survive in sites with several nodes."""

import asyncio

import pytest

from cluster.api.resources import PODS
from cluster.clock import unix_time
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.problems import Severity
from federation.errors import FederateError
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.backup_sites import DECLARED, backup_sites
from tests.federations.simulated.data_applications import database, protected, stateful_set
from tests.federations.simulated.data_nodes import GRACE_SECONDS
from tests.federations.simulated.data_scenarios import observed_problems, scenario
from tests.federations.simulated.data_sites import CLAIM, NAME, NAMESPACE
from tests.long_runs import long_run

DATABASE, CACHE = stateful_set(NAME), "data-cache-0"


def application(*workloads, has_probes=False, **data):
    settings = {"names": ("east", "west"), "nodes": {"east": 2, "west": 2}, "pulls": False, "every_claim": True}
    manifests = protected(*workloads, **data)
    return scenario(manifests=manifests, warm="warmStandby" in data, has_probes=has_probes, **settings)


async def back_up_rarely(app, seconds):
    await app.tenant.patch(SCHEDULES, NAME, {"spec": {"schedule": "@every 24h"}}, namespace=NAMESPACE)
    await asyncio.sleep(seconds)
    return await app.protected()


async def scale(app, replicas):
    await app.tenant.patch(STATEFUL_SETS, NAME, {"spec": {"replicas": replicas}}, namespace=NAMESPACE)


async def problems(app):
    return await observed_problems(app.api)


def lacks(site, written, claim=CLAIM):
    return len(set(written) - set(site.numbers(claim)))


@application(database(NAME), fencing=True)
async def test_the_pods_of_an_operator_are_fenced(app, before):
    app.history.bucket.cut_off_nodes.add("east")
    await app.east.change(link=False)
    await app.runs_in(app.west, before)
    await asyncio.sleep(5)

    sites = [write.site for write in app.history.writes]
    assert "east" not in sites[sites.index("west") :]


@long_run
@application(database(NAME), stateful_set("cache"))
async def test_a_switchover_stops_nothing_if_it_could_not_stop_the_pods_of_an_operator(app, before):
    with pytest.raises(FederateError) as refusal:
        await app.operate("Restore", to="west")

    assert "cannot stop the Pods of Database db; create a KindRule" in refusal.value.why
    assert (len(app.east.started), len(app.east.processes())) == (2, 2)


async def test_the_first_backup_of_a_new_origin_waits_for_the_workloads_of_its_claims(tmp_path):
    async with backup_sites(tmp_path, "east") as (bucket, east):
        await east.add_claim(CLAIM, "1\n2\n3\n")
        await east.create(SCHEDULES, NAME, spec={"schedule": "@daily", "repository": DECLARED, "origin": "east-2"})
        await asyncio.sleep(10)
        assert not bucket.snapshots()

        await east.start_database()
        await east.until(lambda: east.status.get("lastBackup"))


@long_run
@application(DATABASE, replicated=NAME)
async def test_a_replica_that_has_lost_its_claim_is_not_promoted(app, before):
    await app.until(lambda status: [replica["fresh"] for replica in status["replicas"]] == [True])
    saved = app.east.volume
    await asyncio.sleep(15)
    assert (await back_up_rarely(app, 10))["prediction"]["source"] == "Replica"

    app.west.destroy_volume()
    await app.east.change(power=False)
    status = await app.runs_in(app.west, before)

    assert (status["lastRestore"]["replicaTime"], lacks(app.west, saved)) == (None, 0)


@long_run
@application(stateful_set(NAME, 2))
async def test_a_switchover_after_a_scale_down_loses_nothing(app, before):
    await back_up_rarely(app, 12)
    await scale(app, 1)
    await asyncio.sleep(5)
    app.east.nodes.delete(CLAIMS, app.east.claim("data-db-1"))
    await asyncio.sleep(20)

    written = app.east.volume
    await app.operate("Restore", to="west")

    status = await app.runs_in(app.west, before)
    assert (status["lastRestore"]["lossless"], lacks(app.west, written)) == (True, 0)


@long_run
@application(stateful_set(NAME, 2, apart=[NAME]))
async def test_backups_have_the_claim_that_a_scale_down_has_left_unless_its_node_is_dead(app, before):
    async def saved():
        await asyncio.sleep(150)
        await app.protected()
        return sorted(app.east.member.get(SCHEDULES, NAME, NAMESPACE)["status"]["lastBackup"]["claims"])

    await scale(app, 1)
    assert await saved() == ["data-db-0", "data-db-1"]

    await app.east.change_node(app.east.node_of("data-db-1"), power=False)
    assert await saved() == ["data-db-0"]


@application(DATABASE, warmStandby={}, fencing=True)
async def test_a_dead_node_causes_a_failover_to_a_fresh_copy(app, before):
    await back_up_rarely(app, 20)
    written, began = app.east.volume, unix_time()
    await app.east.change_node(app.east.node_of(), power=False)

    status = await app.runs_in(app.west, before)

    assert status["lastRestore"]["copyTime"]
    assert lacks(app.west, written[:-7]) == 0
    assert unix_time() < began + 300, "no step waits for the Pod on the dead node"


@long_run
@application(DATABASE, fencing=True)
async def test_without_a_fresh_copy_the_owner_is_notified_and_a_reboot_loses_nothing(app, before):
    await back_up_rarely(app, 150)
    node, written = app.east.node_of(), app.east.volume
    await app.east.change_node(node, power=False)

    hold = await app.held_by("NodeLost")
    assert (node in hold["message"], bool(hold["until"])) == (True, True)
    assert hold["command"].startswith("federate data restore")
    assert "--force" not in hold["command"]
    await asyncio.sleep(120)
    assert (await app.status())["down"]
    assert Severity.CRITICAL in [problem.severity for problem in await problems(app)]

    await app.east.change_node(node, power=True)
    status = await app.protected()
    assert (status["cluster"], status["lastRestore"], status["down"]) == ("east", None, "")
    assert (app.east.has_database, lacks(app.east, written)) == (True, 0)


@long_run
@application(DATABASE, fencing=True)
async def test_a_requested_restore_does_not_wait_for_a_dead_node(app, before):
    await back_up_rarely(app, 150)
    await app.east.change_node(app.east.node_of(), power=False)
    await asyncio.sleep(GRACE_SECONDS + 15)

    began = unix_time()
    await app.operate("Restore", to="west")

    assert app.west.has_database
    assert unix_time() < began + 300, "no step waits for the Pod on the dead node"
    assert not (await app.runs_in(app.west, before))["lastRestore"]["lossless"]


@long_run
@application(DATABASE, fencing=True, maxAgeSeconds=30, has_probes=True)
async def test_the_lease_is_not_revoked_while_no_standby_could_start(app, before):
    await app.tenant.patch(SCHEDULES, NAME, {"spec": {"schedule": "@every 24h"}}, namespace=NAMESPACE)
    await asyncio.sleep(60)
    await app.east.change(link=False)

    await asyncio.sleep(150)

    assert (await app.status())["holds"][0]["reason"] == "BackupTooOld"
    assert (app.east.has_database, len(app.east.started), app.west.started) == (True, 1, [])


@long_run
@application(DATABASE, warmStandby={})
async def test_a_failover_waits_for_the_cordoned_node_that_has_the_copy(app, before):
    await back_up_rarely(app, 60)
    node, written = app.west.node_of(f"{CLAIM}-standby"), app.east.volume
    await app.east.change(power=False)
    app.west.nodes.cordon(node)

    assert (await app.held_by("LosesMore"))["until"]
    await asyncio.sleep(40)
    app.west.nodes.cordon(node, on=False)

    assert (await app.runs_in(app.west, before))["lastRestore"]["copyTime"]
    assert lacks(app.west, written[:-7]) == 0


@long_run
@application(DATABASE, stateful_set("cache", apart=[NAME]), warmStandby={})
async def test_the_standby_keeps_the_copies_of_pods_apart_that_must_not_share_a_node(app, before):
    await back_up_rarely(app, 20)
    await app.east.change(power=False)

    assert (await app.runs_in(app.west, before))["lastRestore"]["copyTime"]
    assert len(app.west.processes()) == 2
    assert app.west.node_of(CLAIM) != app.west.node_of(CACHE)


@long_run
@application(DATABASE)
async def test_an_application_without_a_ready_pod_is_a_critical_problem_with_the_reason(app, before):
    app.east.nodes.cordon(app.east.node_of())
    app.east.nodes.delete(PODS, app.east.member.get(PODS, f"{NAME}-0", NAMESPACE))

    status = await app.until(lambda status: "unschedulable" in status["down"])
    assert status["state"] == "AtRisk"
    await asyncio.sleep(120)
    assert Severity.CRITICAL in [problem.severity for problem in await problems(app)]


@long_run
@application(DATABASE)
async def test_a_new_claim_is_backed_up_before_the_next_run_of_the_schedule(app, before):
    await back_up_rarely(app, 12)
    await scale(app, 2)

    await app.until(lambda _: "data-db-1" in app.history.data["backup"]["claims"], 90)
    await app.protected()


@long_run
@application(DATABASE, warmStandby={})
async def test_a_restore_does_not_call_the_loss_of_a_new_claim_lossless(app, before):
    await back_up_rarely(app, 12)
    app.history.bucket.failing_schedules.add("east")
    await scale(app, 2)
    await asyncio.sleep(40)
    written, intact = app.east.numbers("data-db-1"), app.east.volume
    app.east.destroy_volume("data-db-1")
    await asyncio.sleep(15)
    app.history.bucket.failing_schedules.clear()

    await app.operate("Restore")

    status = await app.status()
    site = app.history.sites[status["cluster"]]
    assert not status["lastRestore"]["lossless"]
    assert (lacks(site, written[:-7], "data-db-1"), lacks(site, intact)) == (0, 0)
