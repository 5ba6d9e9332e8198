"""The kind ProtectedApplication, and the decisions that need all namespaces of a group, in a simulated federation."""

import asyncio
import base64
import contextlib
from functools import partial
from unittest import mock

import pytest

from cluster.acme.conditions import condition_in
from cluster.api.resources import DEPLOYMENTS, NAMESPACES, NODES, SECRETS
from cluster.client.informer import Informer
from cluster.client.rest import get_or_none
from cluster.data.applications.selection import list_all
from cluster.data.kinds import CLAIMS, SCHEDULES
from cluster.machinery.objects import Key, annotations_of, key_of
from cluster.machinery.status_errors import Forbidden
from cluster.settings import CONTROL_PLANE_LABEL
from federation.api.resources import PLACEMENTS, PROPAGATION_POLICIES, PROTECTED_APPLICATIONS
from federation.applications.command import changes
from federation.applications.command.options import Options
from federation.applications.command.writing import put
from federation.applications.state.placing import DataPlacing
from federation.applications.state.reading import read_data_state
from federation.host.data import find_schedule, operate
from federation.host.deletions import find_deletion, restore
from federation.upgrades.from_0_6.specs import convert_specs, plan_specs
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_groups import FRONT, Group, front_end, front_pods, install_in
from tests.federations.simulated.data_history import CREDENTIALS, SCHEDULE
from tests.federations.simulated.data_protection import BUCKET, lasting_pods, protector
from tests.federations.simulated.data_scenarios import protected_scenario, scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.objects import Objects
from tests.federations.simulated.stack import Stack, background
from tests.released import manager
from tests.waiting import until

DATABASE = manifests.stateful_set(NAME), manifests.service(NAME)
SPEC = {"cluster": "east", "standbys": ["west"], "bucket": {"url": SCHEDULE["repository"]["url"]}}


async def reaches(app, namespace, reason, seconds=240):
    """Return the object as soon as its condition has this reason for its current spec, as `kubectl wait` would."""
    for _ in range(seconds):
        await asyncio.sleep(1)
        stored = await get_or_none(app.api, PROTECTED_APPLICATIONS, namespace, namespace)
        condition = condition_in(stored, "Protected")
        if condition.get("reason") == reason and condition["observedGeneration"] == stored["metadata"]["generation"]:
            assert condition["status"] == str(reason == "Protected")
            return stored
    raise AssertionError((condition, await Group(app.history).status()))


async def apply(api, kind, namespace, name, **fields):
    metadata = {"name": name, **({"namespace": namespace} if namespace else {})}
    obj = {"apiVersion": kind.api_version, "kind": kind.kind, **fields, "metadata": metadata}
    await api.apply(kind, obj, field_manager="git")


async def join(app, objects):
    """Install the objects on another node than the database, and protect both namespaces as a group."""
    app.east.nodes.cordon(app.east.node_of(), on=len(app.east.machines) > 1)
    await install_in(app.history, FRONT, list(map(manifests.with_instant_copies, objects)))
    await asyncio.sleep(15)
    app.east.nodes.cordon(app.east.node_of(), on=False)
    await (await protector(app.history, [])).protect(
        Options(namespace=FRONT, group=[NAMESPACE], bucket=BUCKET, drills=False), 600
    )
    await asyncio.sleep(35)
    return Group(app.history)


@protected_scenario(*DATABASE, drills=False)
async def test_one_apply_protects_a_new_application_and_its_spec_can_change(app, before):
    api, keys = app.api, dict.fromkeys(CREDENTIALS, base64.b64encode(b"secret").decode())
    spec = {**SPEC, "drill": {"enabled": False}, "maxLossSeconds": 120}
    await apply(api, NAMESPACES, "", FRONT)
    await apply(api, PROTECTED_APPLICATIONS, FRONT, FRONT, spec={**spec, "standbys": ["south"]})
    await apply(api, SECRETS, FRONT, f"{FRONT}-repository", data=keys)
    for kind, obj in map(manifests.with_instant_copies, front_end(("files",), host="elsewhere")):
        await apply(api, kind, FRONT, obj["metadata"]["name"], spec=obj["spec"])
    await asyncio.sleep(10)

    assert (await reaches(app, FRONT, "SpecNotApplied"))["status"]["specError"].endswith("no member named south")
    assert await list_all(api, PLACEMENTS, FRONT) == [], "without its policy, it would start in every member"

    await apply(api, PROTECTED_APPLICATIONS, FRONT, FRONT, spec=spec)
    status = (await reaches(app, FRONT, "Protected"))["status"]
    assert (status["cluster"], status["parts"][0]["readings"]["maxAgeSeconds"]) == ("east", 120)
    assert (bool(front_pods(app.east)), app.west.member.get(DEPLOYMENTS, "web", FRONT)) == (True, None)

    await apply(api, PROTECTED_APPLICATIONS, FRONT, FRONT, spec={**SPEC, "drill": {"enabled": False}})
    await reaches(app, FRONT, "Protected")
    policy = await api.get(PROPAGATION_POLICIES, FRONT, namespace=FRONT)
    assert "maxAgeSeconds" not in policy["spec"]["failover"]["data"]

    await app.east.change(power=False)
    await Group(app.history).runs_in(app.west)
    assert (await read_data_state(api, Key(FRONT, FRONT))).proof == "LeaseEnded"


@protected_scenario(*DATABASE, drills=False)
async def test_a_workload_whose_event_overtakes_its_application_waits_for_the_policy(app, before):
    put, late = Informer._put, []

    def put_or_delay(informer, *event):
        if informer.resource == PROTECTED_APPLICATIONS:
            late.append(event)
        else:
            put(informer, *event)

    with mock.patch.object(Informer, "_put", put_or_delay):
        await apply(app.api, NAMESPACES, "", FRONT)
        await apply(app.api, PROTECTED_APPLICATIONS, FRONT, FRONT, spec=SPEC)
        for kind, obj in front_end(("files",), host="elsewhere"):
            await apply(app.api, kind, FRONT, obj["metadata"]["name"], spec=obj["spec"])
        await asyncio.sleep(10)
    assert late
    assert await list_all(app.api, PLACEMENTS, FRONT) == []


@protected_scenario(*DATABASE, drills=False, loss_seconds=120)
async def test_the_command_writes_a_spec_and_a_copy_plans_no_placement(app, before):
    stored = await reaches(app, NAMESPACE, "Protected")
    flags = {"maxLossSeconds": 120, "warmStandby": True, "fencing": True, "drill": {"enabled": False}}
    assert stored["spec"] == SPEC | flags | {"savedObjects": ["ConfigMap", "Secret"]}
    for kind in (PROPAGATION_POLICIES, SCHEDULES):
        managers = (await app.api.get(kind, NAMESPACE, namespace=NAMESPACE))["metadata"]["managedFields"]
        assert "federate" not in {each["manager"] for each in managers}

    copied = app.history.data["standby"]["time"]
    with mock.patch.object(DataPlacing, "plan_schedule", side_effect=AssertionError) as plan:
        await asyncio.sleep(30)
    assert (plan.call_count, app.history.data["standby"]["time"] > copied) == (0, True)

    with pytest.raises(Forbidden, match="cannot patch"):
        await app.tenant.patch(PROTECTED_APPLICATIONS, NAMESPACE, {"spec": {"fencing": False}}, namespace=NAMESPACE)
    with pytest.raises(Forbidden, match="must have the name of its namespace"):
        await apply(app.api, PROTECTED_APPLICATIONS, NAMESPACE, "another", spec=SPEC)

    await (await protector(app.history, [])).remove(NAMESPACE, dry_run=False)
    await asyncio.sleep(10)
    assert await list_all(app.api, PROTECTED_APPLICATIONS) == []
    assert await get_or_none(app.api, SCHEDULES, NAMESPACE, NAMESPACE) is None


async def derived_specs(api, namespace=NAMESPACE):
    return [(await api.get(kind, namespace, namespace=namespace))["spec"] for kind in (PROPAGATION_POLICIES, SCHEDULES)]


@protected_scenario(*DATABASE, drills=False)
async def test_edits_and_deletions_of_derived_objects_are_reverted_and_an_undo_brings_the_spec_back(app, before):
    api, spec = app.api, (await reaches(app, NAMESPACE, "Protected"))["spec"]
    await api.patch(SCHEDULES, NAMESPACE, {"spec": {"retention": {"daily": 365}}}, namespace=NAMESPACE)
    wanted, pods = await derived_specs(api), lasting_pods(app.history)

    edit = {"spec": {"failover": {"data": {"maxAgeSeconds": 30}}}}
    path, merge = PROPAGATION_POLICIES.path(NAMESPACE, NAMESPACE), {"Content-Type": "application/merge-patch+json"}
    warning = (await Objects(api).send("PATCH", path, edit, merge)).warnings
    await app.keeps_running(app.east, 5)
    reverted = (await reaches(app, NAMESPACE, "Protected"))["status"]["lastRevert"]
    advice = f"change spec.maxLossSeconds of ProtectedApplication {NAMESPACE}/{NAMESPACE}"
    assert (advice in warning, advice in reverted["message"]) == (True, True)

    for kind in (PROPAGATION_POLICIES, SCHEDULES):
        await app.history.stack.stop_manager()
        await api.delete(kind, NAMESPACE, namespace=NAMESPACE)
        await app.history.stack.start_manager()
        await app.keeps_running(app.east, 30)
        await reaches(app, NAMESPACE, "Protected")
    assert (await derived_specs(api), lasting_pods(app.history)) == (wanted, pods)

    for kind in (PROTECTED_APPLICATIONS, NAMESPACES):
        await api.delete(kind, NAMESPACE, namespace=NAMESPACE * kind.namespaced)
        await asyncio.sleep(30)
        assert not any("spec" in each for each in await list_all(api, PROTECTED_APPLICATIONS))
        await restore(api, await find_deletion(api, NAMESPACE), print)
        assert ((await reaches(app, NAMESPACE, "Protected"))["spec"], await derived_specs(api)) == (spec, wanted)
    assert app.has_all_writes(app.east)


@protected_scenario(*DATABASE, drills=False)
async def test_a_namespace_that_was_created_again_does_not_join_the_group_by_itself(app, before):
    await join(app, front_end())
    await app.api.delete(NAMESPACES, FRONT)
    await asyncio.sleep(30)
    await apply(app.api, NAMESPACES, "", FRONT)
    await app.history.restart()

    assert "was created again" in (await reaches(app, NAMESPACE, "SpecNotApplied"))["status"]["specError"]
    assert await list_all(app.api, PROPAGATION_POLICIES, FRONT) == []


@protected_scenario(*DATABASE, drills=False)
async def test_a_group_is_one_object_whose_deletion_loses_no_fact(app, before):
    async def facts(namespace):
        state = await read_data_state(app.api, Key(namespace, namespace))
        return state.cluster, state.origin, state.restored, [each.cluster for each in state.unmerged]

    group = await join(app, front_end(("files",)))
    [stored] = await list_all(app.api, PROTECTED_APPLICATIONS)
    assert (
        stored["spec"]["namespaces"] == [part["namespace"] for part in stored["status"]["parts"]] == [NAMESPACE, FRONT]
    )
    assert [await find_schedule(app.api, name, None) for name in (NAMESPACE, FRONT, "other")] == [
        (NAMESPACE, NAMESPACE),
        (FRONT, FRONT),
        ("default", "other"),
    ]
    await app.east.change(power=False)
    await group.runs_in(app.west)
    known, pods = await facts(FRONT), front_pods(app.west)
    assert known[3] == ["east"]

    await app.api.delete(PROTECTED_APPLICATIONS, NAMESPACE, namespace=NAMESPACE)
    await asyncio.sleep(2)
    await app.history.restart()
    [again] = await list_all(app.api, PROTECTED_APPLICATIONS)
    assert ("spec" in again, annotations_of(again), await facts(FRONT)) == (False, {}, known)

    await app.api.delete(NAMESPACES, NAMESPACE)
    await asyncio.sleep(30)
    await app.history.restart()
    assert list(map(key_of, await list_all(app.api, PROTECTED_APPLICATIONS))) == [(FRONT, FRONT)]
    assert (await facts(FRONT), front_pods(app.west)) == (known, pods)


@protected_scenario(manifests.database(NAME), nodes=2, drills=False)
async def test_fencing_stops_an_operators_database_when_the_front_ends_node_dies(app, before):
    group = await join(app, front_end(("files",)))
    await reaches(app, NAMESPACE, "Protected")
    [node] = set(app.east.machines) - {app.east.node_of()}

    await app.east.change_node(node, power=False)

    await group.runs_in(app.west)
    assert (app.writers(), app.has_all_writes(app.west)) == (["west"], True)


@protected_scenario(manifests.database(NAME), nodes=2, drills=False)
async def test_the_status_predicts_that_nothing_could_stop_an_operators_database(app, before):
    await join(app, front_end(("files",)))
    [node] = set(app.east.machines) - {app.east.node_of()}

    await app.api.patch(PROTECTED_APPLICATIONS, NAMESPACE, {"spec": {"fencing": False}}, namespace=NAMESPACE)

    message = condition_in(await reaches(app, NAMESPACE, "CannotStop"), "Protected")["message"]
    assert f"after the loss of node {node} in east, the federation cannot stop the Pods of Database" in message


@protected_scenario(*DATABASE, nodes=2, drills=False)
async def test_a_published_front_end_would_hold_the_failover_from_the_only_master(app, before):
    master = {"metadata": {"labels": {CONTROL_PLANE_LABEL: ""}}}
    await app.history.commands.members["east"].patch(NODES, app.east.node_of(), master)
    await join(app, front_end())
    await reaches(app, NAMESPACE, "Protected")

    kind, service = manifests.service("web")
    spec = {**service["spec"], "type": "LoadBalancer", "clusterIP": "", "ports": [{"port": 80}]}
    await apply(app.api, kind, FRONT, "web", spec=spec)

    await reaches(app, NAMESPACE, "OnOnlyMaster")


@protected_scenario(*DATABASE, drills=False)
async def test_an_uninstalled_part_does_not_hold_the_failover_of_the_others(app, before):
    await join(app, front_end(("files",)))
    await app.api.delete(DEPLOYMENTS, "web", namespace=FRONT)
    await app.api.delete(CLAIMS, "files", namespace=FRONT)
    await reaches(app, NAMESPACE, "DataDeleted")

    await app.east.change(power=False)

    await until(lambda: app.writers() == ["west"], "the database has failed over", timeout=110)
    assert app.west.member.get(CLAIMS, "files", FRONT) is None, "the deleted claim does not come back"


@pytest.fixture
def is_upgraded(tmp_path):
    """Until this event is set, each controller manager that starts is that of 0.5.0, and the command writes no spec."""
    start, execute, event = Stack.start_manager, changes.execute, asyncio.Event()

    async def write_objects(federation, plan, *more):
        async def write(kind, obj, *_):
            await put(federation.client, kind, obj, "spec")
            await asyncio.sleep(1)

        with mock.patch.multiple(
            changes,
            declare=partial(write, PROPAGATION_POLICIES, plan.policy),
            wait_for_policy=mock.AsyncMock(),
            wait_until_applied=partial(write, SCHEDULES, plan.schedule),
        ):
            await execute(federation, plan, *more)

    async def start_manager(stack, *flags):
        await (start if event.is_set() else manager.start_released_manager)(stack, *flags)

    with (
        manager.importable(tmp_path, "bcb19b5a"),
        mock.patch.object(Stack, "start_manager", start_manager),
        mock.patch.object(changes, "execute", write_objects),
    ):
        yield event


def test_the_upgrade_keeps_the_edits_of_objects_without_a_spec(tmp_path, is_upgraded):
    @protected_scenario(*DATABASE, drills=False)
    async def upgrade(app, _):
        api, limit = app.api, {"spec": {"failover": {"data": {"maxAgeSeconds": 3600}}}}
        await api.patch(PROPAGATION_POLICIES, NAMESPACE, limit, namespace=NAMESPACE)
        await api.patch(SCHEDULES, NAMESPACE, {"spec": {"schedule": "@hourly"}}, namespace=NAMESPACE)
        edited = await derived_specs(api)
        is_upgraded.set()
        await app.history.restart()

        spec = (await reaches(app, NAMESPACE, "Protected"))["spec"]
        assert (spec["maxLossSeconds"], spec["lossObjectiveSeconds"], spec["schedule"]) == (3600, 60, "@hourly")
        assert (await derived_specs(api), await plan_specs(api)) == (edited, [])

        await app.history.stack.stop_manager()  # as if 0.6.0 had led, with an edit that no spec can have
        unknown = {"status": {"namespaceUIDs": None}}
        await api.patch(PROTECTED_APPLICATIONS, NAMESPACE, unknown, namespace=NAMESPACE, subresource="status")
        fixed = {"spec": {"failover": {"tolerationSeconds": 300, "data": {"timers": "Fixed"}}}}
        await api.patch(PROPAGATION_POLICIES, NAMESPACE, fixed, namespace=NAMESPACE)
        applied = (await api.get(PROTECTED_APPLICATIONS, NAMESPACE, namespace=NAMESPACE))["status"][
            "observedGeneration"
        ]
        for generation, text in ((applied - 1, "is not applied yet"), (applied, "is left without a spec")):
            status = {"status": {"observedGeneration": generation}}
            await api.patch(PROTECTED_APPLICATIONS, NAMESPACE, status, namespace=NAMESPACE, subresource="status")
            assert [text in each.text for each in await plan_specs(api)] == [True]
        edited, [planned] = await derived_specs(api), await plan_specs(api)
        assert "failover.data.timers, failover.tolerationSeconds" in planned.text
        await convert_specs(api)
        await app.history.stack.start_manager()
        await asyncio.sleep(10)
        assert ("spec" in await reaches(app, NAMESPACE, "Protected"), await derived_specs(api)) == (False, edited)

    upgrade(tmp_path)


def test_a_handwritten_policy_of_release_0_5_0_keeps_its_pods_and_copy_and_then_survives_its_site(
    tmp_path, is_upgraded
):
    @scenario(fencing=True, warm=True)
    async def upgrade(app, _):
        before = await app.until(lambda status: (status["standby"] or {}).get("time"))
        standby = {"east": app.east, "west": app.west, "north": app.north}[before["standby"]["cluster"]]
        pods, claims = lasting_pods(app.history), standby.member.objects(CLAIMS, NAMESPACE)
        is_upgraded.set()
        await app.history.restart()

        await asyncio.sleep(30)
        after = await app.protected()
        [stored] = await list_all(app.api, PROTECTED_APPLICATIONS)
        assert (condition_in(stored, "Protected")["status"], after["origin"]) == ("True", before["origin"])
        assert (lasting_pods(app.history), after["standby"]["time"] > before["standby"]["time"]) == (pods, True)
        assert [each["spec"] for each in standby.member.objects(CLAIMS, NAMESPACE)] == [each["spec"] for each in claims]
        await app.east.change(power=False)
        assert (await app.runs_in(standby, after))["lastRestore"]["copyTime"]

    upgrade(tmp_path)


@pytest.mark.parametrize("is_moving", [False, True], ids=["at rest", "during a restore"])
def test_a_group_of_release_0_5_0_keeps_its_pods_and_copies_and_then_survives_its_site(
    tmp_path, is_upgraded, is_moving
):
    @protected_scenario(*DATABASE, drills=False)
    async def upgrade(app, _):
        group, source, standby = await join(app, front_end(("files",))), app.east, app.west
        async with contextlib.AsyncExitStack() as commands:
            if is_moving:
                await commands.enter_async_context(
                    background(operate(app.api, Key(NAMESPACE, NAMESPACE), {"type": "Restore", "to": "west"}, print))
                )
                await app.until(lambda status: (status["operation"] or {}).get("stage") == "BackingUp")
                source, standby = standby, source
            before, pods, claims = await group.summaries(), lasting_pods(app.history), set(app.west.claims())
            is_upgraded.set()
            await app.history.restart()

        await reaches(app, NAMESPACE, "Protected")
        after = await group.runs_in(source, "Protected")
        if is_moving:
            assert (await app.results(), app.has_all_writes(source)) == ([("Restore", "Succeeded")], True)
        else:
            assert (lasting_pods(app.history), set(app.west.claims())) == (pods, claims)
            assert [each["origin"] for each in after.values()] == [each["origin"] for each in before.values()]
        assert not [each for each in await list_all(app.api, PLACEMENTS) if "places" in each["spec"].get("data", ())]
        await source.change(power=False)
        await group.runs_in(standby)

    upgrade(tmp_path)


@protected_scenario(*DATABASE, drills=False, loss_seconds=15)
async def test_accepting_an_old_copy_still_fences_the_site_that_is_cut_off(app, before):
    app.history.bucket.full_nodes.add("west")
    await asyncio.sleep(30)
    await app.east.change(link=False)
    app.history.bucket.full_nodes.clear()
    await app.until(lambda status: status["operation"])
    await app.keeps_running(app.east, 20)

    async def one_writer():
        while True:
            assert len(app.writers()) <= 1
            await asyncio.sleep(0.5)

    async with background(one_writer()) as watching:
        await app.operate("Restore", waive=["LossLimit"])
        assert (watching.done(), app.writers()) == (False, ["west"])
    assert (await read_data_state(app.api, Key(NAMESPACE, NAMESPACE))).proof == "LeaseEnded"
