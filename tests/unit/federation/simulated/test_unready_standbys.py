"""A member's turn for maintenance leaves no application down in a standby where it does not start."""

from unittest import mock

from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import name_of
from federation.membership.turns import Phase, turn_of
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.staged_application import put
from tests.federations.simulated.windows import Window
from tests.long_runs import long_run


def hanging_database(site):
    """Let the database's process in the site neither become ready nor accept writes."""
    [machine] = site.machines.values()
    report = machine._report

    def hang(uid, pod):
        if uid in machine.processes and name_of(pod) == f"{NAME}-0":
            machine.processes[uid].is_frozen = True
        report(uid, pod)

    return mock.patch.object(machine, "_report", hang)


def phase_of_east(app):
    turn = turn_of(next(cluster for cluster in app.history.clusters() if name_of(cluster) == "east"))
    return turn and turn.phase


@long_run
@protected_scenario(manifests.database(NAME), drills=False)
async def test_the_database_of_an_operator_comes_back_after_five_minutes(app, before):
    kind, rule = manifests.DATABASE_RULE
    await put(app.api, kind, "", NAME, **rule)

    with hanging_database(app.west):
        (window := Window(app.east)).open()
        await app.until(lambda _: phase_of_east(app) == Phase.FAILED, 480)

    assert "cannot move" in window.refusal
    assert (app.writers(), app.has_all_writes(app.east)) == (["east"], True)


@long_run
@protected_scenario(manifests.stateful_set(NAME))
async def test_no_application_is_moved_to_a_standby_whose_drill_has_failed(app, before):
    with hanging_database(app.west):
        drill = {"spec": {"drill": {"request": "again", "timeoutSeconds": 60}}}
        await app.api.patch(SCHEDULES, NAMESPACE, drill, namespace=NAMESPACE)
        await app.held_by("DrillFailed")

        (window := Window(app.east)).open()
        await app.keeps_running(app.east, 60)

    assert "the drill in west failed" in window.refusal
