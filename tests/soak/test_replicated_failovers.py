"""A protected application whose claims are replicated within their cluster. The member acts first."""

import asyncio
import base64
from unittest import mock

from cluster.api.resources import PODS, SECRETS
from cluster.api.storage.classes import STORAGE_CLASSES
from cluster.api.storage.replicas import MISSING_WRITES, Reason, survival_of, wants_replica
from cluster.clock import unix_time
from cluster.controller_manager.replicas import objects, stateless_pods
from cluster.data.copies.copiers.instant import STANDBY_PREFIX
from cluster.data.replicas import promotion, takeover
from cluster.data.standbys.record import decode_copy, standby_name
from cluster.machinery.objects import annotations_of
from cluster.machinery.status_errors import InternalError
from cluster.machinery.timestamps import parse_time
from federation.applications.fencing.lease_state import LeaseState
from federation.applications.operations.decisions import Decisions
from tests.federations.simulated.data_applications import deployment, quorum, stateful_set, with_replicas
from tests.federations.simulated.data_protection import change_spec
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import CLAIM, NAME, NAMESPACE, workload_of
from tests.waiting import until

DATABASE = with_replicas(stateful_set(NAME))
SITES = {"nodes": 3, "drills": False, "has_replicas": True}


def record(app):
    stored = app.west.member.get(SECRETS, standby_name(NAMESPACE), NAMESPACE)
    return decode_copy(base64.b64decode(stored["data"]["record"]), "the record")


async def replicated(app, site):
    """Wait until the database would survive its node, and return its record."""
    await app.until(lambda _: (survival_of(site.claim()) or [""])[0] == Reason.REPLICATED)
    return site.record()


def is_running(app):
    return any(CLAIM in each.folders and not each.is_frozen for each in app.east.processes())


async def promoted(app, former):
    await app.until(lambda _: app.east.node_of() != former and is_running(app), 45)


async def drain(app):
    """Return the node that the database has left."""
    app.east.nodes.cordon(former := app.east.node_of())
    for pod in app.east.pods():
        app.east.nodes.delete(PODS, pod)
    await promoted(app, former)
    return former


def waiting_for_nodes():
    return mock.patch.object(promotion, "_doubt", return_value="It waits")


def slow_promotions(seconds):
    async def slowly(*arguments, activate=takeover._activate):
        await asyncio.sleep(seconds)
        return await activate(*arguments)

    return mock.patch.object(takeover, "_activate", slowly)


def own_snapshots(app):
    return sum(name.startswith(STANDBY_PREFIX) for name in app.history.kubelets.taken)


def full_transfers(app):
    return sum(node.startswith("west") and not base for node, base, _ in app.history.kubelets.transfers)


def reasons(status):
    return {problem["reason"] for problem in status["holds"] + status["warnings"]}


async def back_up_often(app):
    await change_spec(app.history, schedule="@every 12s")


async def stays_in_east(app, before):
    """Require that the standby and the backups continue, without an operation."""
    began = unix_time()
    await back_up_often(app)
    await app.until(lambda now: now["state"] == "Protected" and record(app).time.timestamp() > began)
    await app.until(lambda _: parse_time(app.history.data["backup"]["time"]).timestamp() > began, 60)
    status = await app.protected()
    assert (status["origin"], await app.results(), full_transfers(app)) == (before["origin"], [], 1)
    assert status["claims"][0] == {"name": CLAIM, "node": app.east.node_of()}
    return status


@protected_scenario(with_replicas(stateful_set(NAME, volumes=("data", "log"))), **SITES)
async def test_one_snapshot_serves_the_replica_and_the_standby_also_across_a_drain(app, before):
    assert wants_replica(app.west.member.get(STORAGE_CLASSES, "replicated"))
    taken, copies, transfers = own_snapshots(app), set(), full_transfers(app)
    for _ in range(40):
        await asyncio.sleep(1)
        copy, numbers = record(app), app.west.copies(schedule=NAMESPACE)[-1]
        earlier = {write.number for write in app.history.writes if write.time < copy.time.timestamp()}
        assert earlier <= set(numbers)
        assert unix_time() - copy.time.timestamp() < 15
        copies.add(copy.name)
    assert (own_snapshots(app), len(copies) > 5) == (taken, True)

    app.east.is_idle = True
    await asyncio.sleep(20)
    idle = record(app).name
    await asyncio.sleep(20)
    assert (record(app).name, (await app.status())["standby"]["ageSeconds"] < 10) == (idle, True)

    app.east.is_idle = False
    former = await drain(app)
    await asyncio.sleep(10)
    await app.east.change_node(former, power=False)
    await app.keeps_running(app.east, 70)
    assert (await app.results(), full_transfers(app), app.has_all_writes(app.east)) == ([], transfers, True)
    assert {claim["node"] for claim in (await app.protected())["claims"]} == {app.east.node_of()}


@protected_scenario(DATABASE, **SITES)
async def test_a_shared_copy_names_only_a_backup_that_it_contains(app, before):
    await back_up_often(app)
    await asyncio.sleep(20)
    taken, lags = own_snapshots(app), set()
    for _ in range(60):
        await asyncio.sleep(1)
        copy = record(app)
        assert copy.backup_time <= copy.source_time
        lags.add(app.history.data["backup"]["sequence"] - copy.sequence)
    assert (own_snapshots(app), lags) == (taken, {0, 1})


@protected_scenario(DATABASE, **SITES)
async def test_an_application_whose_node_dies_stays_in_its_site_and_keeps_its_lease(app, before):
    withdrawals, update, former = [], LeaseState.update, (await replicated(app, app.east)).node

    def note(state, *arguments):
        update(state, *arguments)
        withdrawals.append(state.withdrawal)

    with mock.patch.object(LeaseState, "update", note), slow_promotions(15):
        await asyncio.sleep(2)  # the replica has just got a copy, and must lack a write
        await app.east.change_node(former, power=False)
        assert "continues from its replicas" in (await app.held_by("NodeLost"))["message"]
        await promoted(app, former)
    assert {each is None for each in withdrawals} == {True}

    await app.east.change_node(former, power=True)
    status = await stays_in_east(app, before)
    (kept,) = app.east.claims().keys() - {CLAIM}
    assert [entry["claims"] for entry in status["unmergedWrites"]] == [[kept]]
    assert [bool(each.unmerged) for each in await app.retained(app.east)] == [True]
    assert (reasons(status) - reasons(before), len(status["claims"])) == ({"MissingWrites"}, 1)

    await app.east.change(power=False)
    await app.runs_in(app.west, before)
    assert MISSING_WRITES not in annotations_of(app.west.claim())


@protected_scenario(DATABASE, deployment("web", near=[NAME]), **SITES)
async def test_a_front_end_on_the_dead_node_does_not_wait_for_its_eviction(app, before):
    await app.east.change_node((await replicated(app, app.east)).node, power=False)
    await app.until(lambda _: {workload_of(each.pod) for each in app.east.processes()} == {NAME, "web"}, 60)
    assert ((await app.protected())["origin"], await app.results()) == (before["origin"], [])


@protected_scenario(DATABASE, deployment("web", near=[NAME]), **SITES)
async def test_a_front_end_without_a_stand_in_does_not_hide_its_dead_node(app, before):
    error = InternalError('failed calling webhook "policy.example.com": no endpoints available')
    with mock.patch.object(stateless_pods, "patch_pod_status", side_effect=error):
        await app.east.change_node(former := (await replicated(app, app.east)).node, power=False)
        await promoted(app, former)
        await asyncio.sleep(30)
        status = await app.status()
    assert [node["name"] for node in status["deadNodes"]] == [former]
    assert "ClaimsNotChecked" not in [warning["reason"] for warning in status["warnings"]]
    assert ((await app.protected())["origin"], await app.results()) == (before["origin"], [])


@protected_scenario(DATABASE, with_replicas(quorum("etcd")), **SITES)
async def test_a_quorum_member_that_waits_for_the_dead_node_does_not_end_the_wait_for_another_claim(app, before):
    with slow_promotions(30):
        await app.east.change_node(former := (await replicated(app, app.east)).node, power=False)
        await asyncio.sleep(45)
        await promoted(app, former)
    await app.held_by("NodeMissing")
    assert await app.results() == []


@protected_scenario(DATABASE, **SITES)
async def test_writes_that_only_the_standby_has_stay_in_a_recovery_point(app, before):
    nodes = await replicated(app, app.east)
    app.history.bucket.full_nodes.add(nodes.replica)
    await asyncio.sleep(40)
    await app.east.change_node(nodes.node, power=False)
    app.history.bucket.full_nodes.clear()
    await asyncio.sleep(5)
    ahead = app.west.copies(schedule=NAMESPACE)[-1]
    await promoted(app, nodes.node)
    assert set(ahead) - set(app.east.volume)

    await stays_in_east(app, before)
    assert ahead in app.west.copies(schedule=NAMESPACE)


@protected_scenario(DATABASE, **SITES)
async def test_a_member_that_does_not_promote_in_time_is_held_and_left(app, before):
    with slow_promotions(3600):
        await app.east.change_node((await replicated(app, app.east)).node, power=False)
        await asyncio.sleep(85)
        assert (await app.results(), app.east.record().is_held) == ([], False)

        await app.until(lambda _: app.west.has_database, 70)
        assert app.east.record().is_held


@protected_scenario(DATABASE, **SITES)
async def test_a_member_that_waits_for_its_node_is_not_waited_for_and_a_cancellation_releases_it(app, before):
    with waiting_for_nodes():
        await app.east.change_node(node := (await replicated(app, app.east)).node, power=False)
        await app.until(lambda _: app.east.record().is_held, 50)

        await app.east.change_node(node, power=True)
        await app.until(lambda now: not (app.east.record().is_held or now["operation"]) and app.east.has_database, 60)
    assert (await app.results(), app.writers()) == ([("Failover", "Canceled")], ["east"])


@protected_scenario(DATABASE, **SITES)
async def test_a_promotion_just_before_the_hold_ends_the_failover(app, before):
    hold, correct, may_follow = Decisions.hold_replicas, objects.correct, asyncio.Event()
    former = (await replicated(app, app.east)).node

    async def too_late(decisions):
        doubt.return_value = ""
        await until(lambda: app.east.node_of() != former, "the promotion")
        return await hold(decisions)

    async def correct_later(*arguments):
        await may_follow.wait()
        await correct(*arguments)

    with (
        waiting_for_nodes() as doubt,
        mock.patch.object(Decisions, "hold_replicas", too_late),
        mock.patch.object(objects, "correct", correct_later),
    ):
        await app.east.change_node(former, power=False)
        await app.until(lambda _: app.east.node_of() != former)
        await asyncio.sleep(120)
    assert (app.writers(), app.east.record().is_held, app.west.claim()) == ([], False, None)

    may_follow.set()
    status = await app.until(lambda now: not now["operation"] and app.writers() == ["east"])
    assert (status["origin"], {result for _, result in await app.results()}) == (before["origin"], {"Canceled"})


@protected_scenario(DATABASE, with_replicas(stateful_set("files", apart=[NAME])), **SITES)
async def test_a_standby_that_takes_its_own_snapshots_continues_with_a_difference(app, before):
    nodes, transfers = await replicated(app, app.east), full_transfers(app)
    on_replica = app.history.bucket.directory(app.east.claim()["spec"]["volumeName"], nodes.replica)

    def is_ahead():
        """The earlier copies are deleted, and the replica lacks the new one."""
        return record(app).name not in app.history.bucket.instant_copies[on_replica]

    name = record(app).name
    await until(lambda: record(app).name != name and is_ahead(), "a copy that only the standby has")
    await asyncio.sleep(0.3)
    await app.east.change_node(nodes.node, power=False)
    assert is_ahead()
    await promoted(app, nodes.node)

    began = unix_time()
    await app.until(lambda _: record(app).time_of(CLAIM).timestamp() > began)
    assert (await app.results(), full_transfers(app)) == ([], transfers)
