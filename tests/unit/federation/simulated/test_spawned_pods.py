"""An application whose program creates a claim and a Pod for each user, and gives them no owner."""

import asyncio

import pytest

from cluster.api.resources import NAMESPACES, PODS
from cluster.clock import utc_now
from cluster.data.kinds import CLAIMS, EXCLUDE
from cluster.machinery.objects import Key, name_of
from cluster.machinery.timestamps import format_time
from federation.errors import FederateError
from federation.host.data import pod_warnings, read_state
from federation.host.deletions import find_deletion, restore
from federation.host.retained import choose_all
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_history import MOVED
from tests.federations.simulated.data_protection import HOME, NOTEBOOK, create_notebook, lasting_pods
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import CLAIM, NAME, NAMESPACE
from tests.long_runs import long_run


async def spawn(app, site):
    """Create the notebook, and return when a failover would keep its first writes."""
    await create_notebook(app.history, site.name)
    await asyncio.sleep(30)
    await app.protected()


@protected_scenario(manifests.stateful_set(NAME), drills=False)
async def test_a_users_claim_follows_the_application_and_its_pod_never_runs_in_a_former_site(app, first):
    east, west = app.east, app.west
    await spawn(app, east)

    await east.change(power=False)
    await app.runs_in(west, first)
    assert west.numbers(HOME)[0] == east.numbers(HOME)[0]
    east.started.clear()
    await east.change(power=True)
    await spawn(app, west)
    assert (east.started, east.member.get(PODS, NOTEBOOK, NAMESPACE)) == ([], None)
    left = [each for each in await app.retained(east) if each.metadata["name"] == HOME]
    assert (len(left), choose_all(left)) == (1, [])

    await app.history.commands.command("west", "east", objects=MOVED).move()
    assert east.numbers(HOME) == west.numbers(HOME)

    await spawn(app, east)
    states = {(key := Key(NAMESPACE, NAMESPACE)): await read_state(app.api, key)}
    assert pod_warnings(states, {"type": "Restore"})[0].endswith(f"create them again: {NOTEBOOK}.")
    assert pod_warnings(states, {"type": "Preview"}) == pod_warnings(states, {"type": "Declare", "to": "east"}) == []
    await app.operate("Restore", to="west")
    assert west.numbers(HOME) == east.numbers(HOME)

    await app.protected()
    await app.history.commands.members["west"].delete(CLAIMS, HOME, namespace=NAMESPACE)
    await asyncio.sleep(60)
    await app.protected()
    assert HOME not in map(name_of, west.member.objects(CLAIMS, NAMESPACE))


@protected_scenario(manifests.stateful_set(NAME), drills=False)
async def test_a_persons_pod_is_kept_and_ends_a_restore_before_anything_stops(app, first):
    shell = manifests.in_namespace(*manifests.bare_pod("shell", [CLAIM]))
    await app.history.commands.members["east"].create(PODS, shell, params={"fieldManager": "kubectl-run"})
    await asyncio.sleep(15)
    pods = lasting_pods(app.history)

    for request in ({"to": "west"}, {"at": format_time(utc_now())}):
        with pytest.raises(FederateError, match="Pod shell uses a claim of the application"):
            await app.operate("Restore", **request)

    assert lasting_pods(app.history) == pods


@protected_scenario(manifests.stateful_set(NAME), drills=False)
async def test_a_claim_that_appears_during_a_move_is_not_left_behind(app, first):
    commands = app.history.commands
    commands.at_line["Stopping the application"] = lambda: create_notebook(app.history, "east")

    with pytest.raises(FederateError, match=f"a program has added claim {HOME} during the move"):
        await commands.command("east", "west", objects=MOVED).move()

    await asyncio.sleep(30)
    assert (await app.protected())["cluster"] == "east"
    await commands.command("east", "west", objects=MOVED).move()
    assert app.west.numbers(HOME) == app.east.numbers(HOME) != ()


@protected_scenario(manifests.stateful_set(NAME), drills=False)
async def test_a_claim_without_a_pod_stays_protected_after_a_restore_and_an_undone_deletion(app, first):
    async def delete_and_undo(cluster):
        await app.api.delete(NAMESPACES, NAMESPACE)
        await asyncio.sleep(30)
        async with asyncio.timeout(400):
            await restore(app.api, await find_deletion(app.api, NAMESPACE), lambda _: None, cluster=cluster)
        await asyncio.sleep(30)
        assert HOME in [claim["name"] for claim in (await app.protected())["claims"]]

    await spawn(app, app.east)
    await asyncio.sleep(60)
    await app.operate("Restore", at=format_time(utc_now()))
    await app.protected()

    await delete_and_undo("")
    await delete_and_undo("west")

    assert app.west.numbers(HOME) == app.east.numbers(HOME) != ()


@protected_scenario(manifests.stateful_set(NAME), nodes=2, drills=False)
async def test_a_dead_node_with_only_a_users_claim_is_reported_and_the_standby_keeps_its_files(app, first):
    east = app.east
    east.nodes.cordon(east.node_of())
    await spawn(app, east)
    east.nodes.cordon(east.node_of(), on=False)

    await east.change_node(east.node_of(HOME), power=False)

    assert f"which has claim {HOME}" in (await app.held_by("NodeMissing"))["message"]
    await app.keeps_running(east, 150)
    await app.operate("Restore", to="west")
    assert app.west.numbers(CLAIM)[: len(east.volume)] == east.volume
    assert len(app.west.numbers(HOME)) >= len(east.numbers(HOME)) - 10 > 0


async def end_notebook(app, *, is_warm):
    """Let the notebook write and end. Return a time at which a backup, and any standby, has its claim."""
    await create_notebook(app.history, "east", is_warm=is_warm)
    await asyncio.sleep(30)
    await app.history.commands.members["east"].delete(PODS, NOTEBOOK, namespace=NAMESPACE)
    await asyncio.sleep(60)
    return format_time(utc_now())


@long_run
@pytest.mark.parametrize(("source", "claims"), [("Backup", []), ("Backup", [HOME]), ("Copy", [])])
def test_going_back_brings_back_a_users_deleted_claim_and_protects_it(tmp_path, source, claims):
    @protected_scenario(manifests.stateful_set(NAME), drills=False, warm=source == "Copy")
    async def live(app, first):
        east, at = app.east, await end_notebook(app, is_warm=source == "Copy")
        before = east.numbers(HOME)
        await app.history.commands.members["east"].delete(CLAIMS, HOME, namespace=NAMESPACE)
        await asyncio.sleep(15)

        operation = await app.operate("Restore", at=at, claims=claims)

        assert operation["status"]["point"]["source"] == source
        restored = east.numbers(HOME)
        assert restored == before[: len(restored)] != ()
        await asyncio.sleep(15)
        await app.protected()
        state = await read_state(app.api, Key(NAMESPACE, NAMESPACE))
        assert HOME in state.backup.claims

    live(tmp_path)


@long_run
@protected_scenario(manifests.stateful_set(NAME), drills=False, warm=False)
async def test_going_back_names_a_claim_that_was_excluded_since_and_leaves_it_alone(app, first):
    at, patch = await end_notebook(app, is_warm=False), {"metadata": {"labels": {EXCLUDE: "true"}}}
    claim = await app.history.commands.members["east"].patch(CLAIMS, HOME, patch, namespace=NAMESPACE)
    await asyncio.sleep(15)

    operation = await app.operate("Restore", at=at)

    assert f"the application no longer has them: {HOME}" in operation["status"]["message"]
    assert app.east.claim(HOME)["metadata"]["uid"] == claim["metadata"]["uid"]
