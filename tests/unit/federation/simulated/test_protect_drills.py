"""What `federate protect` says about drills that cannot start everything."""

import asyncio

import pytest

from cluster.data.kinds import DRILLS, SCHEDULES
from federation.applications.command.drill_limits import isolation_limits
from federation.applications.status.preparedness import describe_drill
from federation.errors import FederateError
from federation.host.deletions import find_deletion, restore
from federation.recovery.run import adopt
from federation.recovery.survey import survey
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_history import NAMES, starting_application
from tests.federations.simulated.data_protection import install, protect
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.windows import Window


def on_host_network(kind, manifest):
    manifest["spec"]["template"]["spec"]["hostNetwork"] = True
    return kind, manifest


def test_the_plan_foresees_what_a_drill_leaves_out_or_refuses():
    search = manifests.stateful_set("search")
    search[1]["spec"]["template"]["spec"] |= manifests.kernel_tuning()
    objects = (
        search,
        manifests.node_agent("agent"),
        on_host_network(*manifests.stateful_set(NAME)),
        manifests.deployment("web"),
    )
    standbys = [{"metadata": {"name": name}, "status": {"upstream": name == "edge"}} for name in ("west", "edge")]

    assert list(isolation_limits([manifests.in_namespace(*each) for each in objects], standbys)) == [
        "A drill leaves out the privileged init container sysctl of StatefulSet search.",
        "A drill leaves out DaemonSet agent, which has hostNetwork.",
        "A drill will fail, because it cannot isolate StatefulSet db, which has hostNetwork. Add --no-drill.",
        "A drill starts only if cluster edge enforces NetworkPolicies. If it does not, add --no-drill.",
    ]


async def test_the_command_names_the_way_out_and_the_status_what_was_left_out(tmp_path):
    settings = {"names": NAMES[:2], "nodes": {"east": 1, "west": 1}, "pulls": False, "is_checked": False}
    async with starting_application(tmp_path, manifests=(), **settings) as history:
        await install(history, [manifests.stateful_set(NAME), on_host_network(*manifests.deployment("agent"))])
        network = history.bucket.network
        network.enforces_policies = False
        with pytest.raises(FederateError, match=r"does not enforce NetworkPolicies.*--no-drill") as refused:
            await protect(history, privileged=True)
        assert "Fix the cause" not in str(refused.value)
        network.enforces_policies = True

        lines = await protect(history, privileged=True)

        assert "  A drill leaves out Deployment agent, which has hostNetwork." in lines
        (drill,) = history.status()["drills"]
        assert describe_drill(drill).endswith("but it left out Deployment agent, which has hostNetwork")


async def test_no_drill_fails_while_the_application_is_uninstalled(tmp_path):
    settings = {"names": NAMES[:2], "nodes": {"east": 1, "west": 1}, "pulls": False, "is_checked": False}
    async with starting_application(tmp_path, manifests=(), **settings) as history:
        api = history.stack.api
        await install(history, [manifests.stateful_set(NAME)])
        await protect(history)

        await api.delete(STATEFUL_SETS, NAME, namespace=NAMESPACE)
        await api.patch(SCHEDULES, NAMESPACE, {"spec": {"drill": {"request": "due"}}}, namespace=NAMESPACE)
        await asyncio.sleep(90)

        (waiting,) = history.status()["drills"]
        assert not waiting["error"]
        assert waiting["obstacle"] == "the application's workloads were deleted"

        await restore(api, await find_deletion(api, NAMESPACE), lambda _: None)
        await asyncio.sleep(120)

        (drill,) = history.status()["drills"]
        assert drill["lastTime"] > waiting["lastTime"]
        assert not drill["error"]


async def test_no_drill_fails_before_the_application_is_deployed(tmp_path):
    settings = {"names": NAMES[:2], "nodes": {"east": 1, "west": 1}, "pulls": False, "is_checked": False}
    async with starting_application(tmp_path, manifests=(), **settings) as history:
        await install(history, [])
        await protect(history)
        await asyncio.sleep(90)

        (waiting,) = history.status()["drills"]
        assert (waiting["error"], waiting["obstacle"]) == ("", "the application has no workload yet")


async def test_adopting_after_a_restore_of_the_store_keeps_the_drill_and_takes_later_edits(tmp_path):
    settings = {"names": NAMES[:2], "nodes": {"east": 1, "west": 1}, "pulls": False, "is_checked": False}
    async with starting_application(tmp_path, manifests=(), **settings) as history:
        stack = history.stack
        await install(history, [manifests.stateful_set(NAME)])
        await protect(history)
        await stack.back_up()
        edited = await stack.api.patch(
            SCHEDULES, NAMESPACE, {"spec": {"retention": {"daily": 30}}}, namespace=NAMESPACE
        )
        await asyncio.sleep(20)
        await stack.restore()
        await asyncio.sleep(20)

        await adopt(stack.api, await survey(stack.api, history.commands.members))

        assert "drill" in edited["spec"]
        assert (await stack.api.get(SCHEDULES, NAMESPACE, namespace=NAMESPACE))["spec"] == edited["spec"]


@protected_scenario(manifests.stateful_set(NAME))
async def test_a_member_has_no_drill_during_its_turn_for_maintenance(app, before):
    for site in (app.west, app.east):  # the standby, and then the site that the application leaves
        (window := Window(site)).open()
        assert await window.is_granted(), window.refusal
        await asyncio.sleep(15)

        assert site.member.objects(DRILLS, NAMESPACE) == []
        assert (await app.status())["drills"][0]["obstacle"] == "the cluster is being maintained"
        window.close()
        await app.until(lambda status: status["cluster"] == "east" and app.west.member.objects(DRILLS, NAMESPACE))
