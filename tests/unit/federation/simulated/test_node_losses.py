"""Only an application that is down fails over, and it loses no write that the federation can reach."""

import asyncio
from unittest import mock

from cluster.clock import unix_time
from cluster.data.kinds import CLAIMS, COPY_FIRST
from federation.applications.status.text import detailed_status
from federation.placement.volumes.patterns import NEEDED_REPLICAS
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.data_applications import database, deployment, ingress, quorum, stateful_set
from tests.federations.simulated.data_copies import Kubelets
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE

FILES, FILES_CLAIM = stateful_set("files", apart=[NAME]), "data-files-0"
SHOP = stateful_set(NAME), FILES, deployment("web", 2), *ingress({"/": "web", "/records": "files"})


def reasons(problems):
    return [problem["reason"] for problem in problems]


async def switch_off(site, *claims):
    for node in [site.node_of(claim) for claim in claims]:
        await site.change_node(node, power=False)


@protected_scenario(quorum(NAME), nodes=3)
async def test_a_quorum_runs_without_one_node_and_keeps_the_writes_of_the_third_without_two(app, before):
    node = app.east.node_of("data-db-0")
    await switch_off(app.east, "data-db-0")

    await app.keeps_running(app.east, 150)

    status = await app.status()
    assert node in next(each["message"] for each in status["warnings"] if each["reason"] == "NodeMissing")
    assert (await app.results(), status["standby"]["ageSeconds"] < 15) == ([], True)
    assert any("but its claim data-db-0 is from" in line for line in detailed_status(status))

    await switch_off(app.east, "data-db-1")
    third, began = app.east.numbers("data-db-2"), unix_time()
    await app.until(lambda _: app.west.has_database)
    await asyncio.sleep(10)
    first = sorted(claim for process in app.west.processes() for claim in process.folders)
    assert unix_time() < began + 90, "the age of the first lost claim is no reason to wait"
    status = await app.runs_in(app.west, before)

    assert (first, len(list(app.west.processes()))) == (["data-db-1", "data-db-2"], 3), "the stale ones are no majority"
    assert set(third) <= set(app.west.numbers("data-db-0"))
    assert status["lastRestore"]["lostClaims"] == ["data-db-0", "data-db-1"]


@protected_scenario(quorum(NAME), nodes=3)
async def test_a_workload_that_needs_all_its_replicas_fails_over_after_the_loss_of_one(app, before):
    patch = {"metadata": {"annotations": {NEEDED_REPLICAS: "all"}}}
    await app.tenant.patch(STATEFUL_SETS, NAME, patch, namespace=NAMESPACE)
    await switch_off(app.east, "data-db-0")

    await app.runs_in(app.west, before)

    assert app.has_all_writes(app.west), "the other members have accepted writes until they were stopped"


@protected_scenario(stateful_set(NAME), FILES, nodes=2)
async def test_the_loss_of_a_workload_that_needs_no_replicas_stops_nothing(app, before):
    patch = {"metadata": {"annotations": {NEEDED_REPLICAS: "0"}}}
    await app.tenant.patch(STATEFUL_SETS, "files", patch, namespace=NAMESPACE)
    await switch_off(app.east, FILES_CLAIM)

    await app.keeps_running(app.east, 100)

    status = await app.status()
    assert {"NodeMissing", "NotReady"} <= set(reasons(status["warnings"]))
    assert (await app.results(), bool(status["down"])) == ([], False)

    await app.uplink(app.east, up=False)
    await app.runs_in(app.west, before)


@protected_scenario(*SHOP, nodes=3)
async def test_a_front_end_that_answers_does_not_hold_the_failover_of_a_store(app, before):
    await switch_off(app.east, FILES_CLAIM)

    status = await app.runs_in(app.west, before)

    assert status["lastRestore"]["lostClaims"] == [FILES_CLAIM]
    assert set(app.east.volume) <= set(app.west.volume)


@protected_scenario(*SHOP, nodes=3)
async def test_the_rest_keeps_running_while_the_bucket_holds_the_failover(app, before):
    app.history.bucket.is_down = True
    await switch_off(app.east, FILES_CLAIM)

    await app.keeps_running(app.east, 120)

    assert "NotFenced" in reasons((await app.status())["holds"])
    app.history.bucket.is_down = False
    status = await app.runs_in(app.west, before)
    assert (status["lastRestore"]["lostClaims"], set(app.east.volume) - set(app.west.volume)) == ([FILES_CLAIM], set())


@protected_scenario(database(NAME), FILES, nodes=2)
async def test_fencing_stops_the_pods_of_an_operator_without_a_kind_rule_for_a_last_copy(app, before):
    await switch_off(app.east, FILES_CLAIM)

    status = await app.runs_in(app.west, before)

    assert (status["lastRestore"]["lostClaims"], set(app.east.volume) - set(app.west.volume)) == ([FILES_CLAIM], set())


@protected_scenario(stateful_set(NAME), FILES, nodes=2, warm=False)
async def test_a_requested_restore_backs_up_the_claims_on_the_other_nodes(app, before):
    await switch_off(app.east, FILES_CLAIM)
    await app.held_by("NodeLost")
    await asyncio.sleep(60)

    await app.operate("Restore")

    status = await app.runs_in(app.west, before)
    assert status["lastRestore"]["lostClaims"] == [FILES_CLAIM]
    assert set(app.east.volume) <= set(app.west.volume)


@protected_scenario(stateful_set(NAME))
async def test_a_stale_copy_is_a_risk_and_its_failover_waits_for_the_site(app, before):
    app.history.bucket.full_nodes.add("west")
    await asyncio.sleep(200)
    status = await app.status()
    assert (status["state"], reasons(status["holds"])) == ("AtRisk", ["LossNotAccepted"])

    await app.uplink(app.east, up=False)
    assert (await app.held_by("LosesMore"))["until"]
    await asyncio.sleep(40)
    await app.uplink(app.east, up=True)

    await app.until(lambda now: not now["operation"] and app.writers() == ["east"])
    assert app.has_all_writes(app.east)
    assert await app.results() == [("Failover", "Canceled")]


async def restore_with_a_slow_site(app, before, site, stage):
    restore = asyncio.create_task(app.operate("Restore", to="west"))
    while ((await app.status())["operation"] or {}).get("stage") != stage:  # noqa: ASYNC110
        await asyncio.sleep(0.1)
    await site.change(link=False)
    await asyncio.sleep(15)
    await site.change(link=True)
    await restore

    assert (await app.runs_in(app.west, before))["lastRestore"]["lossless"]
    assert (await app.results(), app.has_all_writes(app.west)) == ([("Restore", "Succeeded")], True)


@protected_scenario(stateful_set(NAME))
async def test_a_restore_outlasts_a_slow_source(app, before):
    await restore_with_a_slow_site(app, before, app.east, "Stopping")


@protected_scenario(stateful_set(NAME))
async def test_a_restore_outlasts_a_slow_target(app, before):
    await restore_with_a_slow_site(app, before, app.west, "Restoring")


@protected_scenario(stateful_set(NAME), FILES, nodes=2, drills=False)
async def test_a_claim_that_is_copied_first_is_not_ahead_after_a_lost_site_although_its_node_is_slow(app, before):
    east, west, request = app.east, app.west, Kubelets.request
    east.writes_every_claim, slow_node = True, east.node_of(FILES_CLAIM)

    async def slowly(kubelets, client, method, path, params):
        await asyncio.sleep(2 if "volumes" in params and f"/{slow_node}/" in path else 0)
        return await request(kubelets, client, method, path, params)

    def lead(replica, primary):
        """Return by how many seconds the last write from `east` is later in the replica."""
        last = [
            max(each.time for each in app.history.writes if each.number in own and each.site == "east")
            for own in (replica, primary)
        ]
        return last[0] - last[1]

    with mock.patch.object(Kubelets, "request", slowly):
        await asyncio.sleep(20)
        assert lead(west.copies(FILES_CLAIM, NAMESPACE)[-1], west.copies(schedule=NAMESPACE)[-1]) > 1
        mark = {"metadata": {"annotations": {COPY_FIRST: "true"}}}
        await app.history.commands.members["east"].patch(CLAIMS, FILES_CLAIM, mark, namespace=NAMESPACE)
        await asyncio.sleep(20)
        await east.change(power=False)
    await app.runs_in(west, before)

    assert lead(west.numbers(FILES_CLAIM), west.volume) <= 0
    assert COPY_FIRST in west.claim(FILES_CLAIM)["metadata"]["annotations"]
