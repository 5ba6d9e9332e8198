"""An application is not Protected while a cluster refuses one of its objects, and still fails over when it must."""

import asyncio

import pytest

from cluster.api.resources import DEPLOYMENTS, PODS, SERVICES, Resource
from cluster.data.applications.carrying.table import LOCAL
from cluster.data.kinds import DEFINITIONS
from cluster.machinery.objects import copy_object, is_ready, labels_of
from federation.applications.command.options import Options
from federation.applications.dry_runs.prerequisites import copy_prerequisites
from federation.applications.members.access import ADMISSION_KINDS
from federation.errors import FederateError
from federation.migration.promote import Refused
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_groups import FRONT, Group, install_in
from tests.federations.simulated.data_history import MOVED
from tests.federations.simulated.data_protection import BUCKET, protector
from tests.federations.simulated.data_scenarios import protected_scenario, scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE

DATABASE = manifests.stateful_set(NAME)
NOTES = Resource("notes.test", "v1", "notes", "Note", namespaced=True)
_VERSION = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
_SPEC = {"group": NOTES.group, "scope": "Namespaced", "names": {"kind": NOTES.kind, "plural": NOTES.plural}}
DEFINITION = {
    **{"apiVersion": DEFINITIONS.api_version, "kind": DEFINITIONS.kind, "metadata": {"name": NOTES.qualified}},
    "spec": {**_SPEC, "versions": [_VERSION]},
}


async def hold_with(app, reason):
    status = await app.until(lambda now: any(hold["reason"] == reason for hold in now["holds"]), 90)
    assert status["state"] == "AtRisk"
    return next(hold for hold in status["holds"] if hold["reason"] == reason)


@protected_scenario(DATABASE, drills=False)
async def test_custom_resource_without_its_kind_is_a_hold_before_and_after_a_failover(app, first):
    app.east.member.put(DEFINITIONS, copy_object(DEFINITION))
    await app.api.create(DEFINITIONS, {**DEFINITION, "metadata": {"name": NOTES.qualified, "labels": {LOCAL: "true"}}})
    await app.api.create(NOTES, manifests.in_namespace(NOTES, {"metadata": {"name": "settings"}}))

    hold = await hold_with(app, "StandbyRefuses")
    assert hold["message"] == "standby west does not serve Note in notes.test/v1"
    with pytest.raises(FederateError, match="does not serve Note"):
        await app.operate("Restore", to="west")
    await app.keeps_running(app.east, 2)

    await app.east.change(power=False)
    await app.runs_in(app.west, first)
    assert "Note settings is not applied in west" in (await hold_with(app, "NotApplied"))["message"]

    await app.east.change(power=True)
    members = app.history.commands.members
    await copy_prerequisites(members["east"], members["west"], hold["command"].split()[3:4])
    await app.until(lambda now: now["state"] == "Protected" and app.west.member.get(NOTES, "settings", NAMESPACE))


@protected_scenario(DATABASE, manifests.service(NAME), warm=False, drills=False)
async def test_standby_is_asked_again_only_after_a_change_and_silence_is_not_healthy(app, first):
    west = app.west.member
    west.requests.clear()
    await asyncio.sleep(45)
    kinds = {kind.qualified for kind in ADMISSION_KINDS}
    assert {(verb, kind) for verb, kind in west.requests if kind in kinds and verb in ("list", "apply")} == set()

    west.put(SERVICES, manifests.in_namespace(SERVICES, {"metadata": {"name": NAME}, "spec": {"ports": [{"port": 1}]}}))
    assert "has an unmanaged Service db that differs" in (await hold_with(app, "StandbyRefuses"))["message"]

    west.behaves.refused = {"Pod": 'user "federation" cannot create resource "pods"'}
    west.remove(SERVICES, NAME, NAMESPACE)
    assert "could not try the Pods of StatefulSet db" in (await hold_with(app, "StandbyNotChecked"))["message"]
    west.behaves.refused = {}
    await app.protected()


@protected_scenario(DATABASE, drills=False)
async def test_failover_waits_while_the_standby_refuses_the_pods(app, first):
    await check_failover_waits(app, first, {"Pod": "no PriorityClass with name important was found"})


@protected_scenario(DATABASE, warm=False, drills=False)
async def test_failover_waits_while_the_standby_refuses_a_claim_of_the_lost_site(app, first):
    await check_failover_waits(app, first, {"PersistentVolumeClaim": "maximum storage usage per claim is 1Mi"})


async def check_failover_waits(app, first, refused):
    app.west.member.behaves.refused = refused
    await app.api.patch(STATEFUL_SETS, NAME, {"metadata": {"labels": {"changed": "yes"}}}, namespace=NAMESPACE)
    await hold_with(app, "StandbyCannotStart")

    await app.east.change(power=False)
    await asyncio.sleep(90)

    status = await app.status()
    assert (status["cluster"], status["holds"][0]["reason"]) == ("east", "StandbyCannotStart")
    app.west.member.behaves.refused = {}
    await app.runs_in(app.west, first)


@protected_scenario(DATABASE, manifests.deployment("web"), warm=False, drills=False)
async def test_application_is_at_risk_while_a_rollout_is_paused(app, first):
    await app.api.patch(DEPLOYMENTS, "web", {"spec": {"paused": True}}, namespace=NAMESPACE)
    assert "no Pods of Deployment web, which is paused" in (await hold_with(app, "StandbyCannotStart"))["message"]

    await app.api.patch(DEPLOYMENTS, "web", {"spec": {"paused": None}}, namespace=NAMESPACE)
    await app.protected()


@scenario()
async def test_failover_prefers_the_standby_that_accepts(app, first):
    app.west.member.behaves.refused = {"Deployment": "not here"}
    await app.tenant.patch(STATEFUL_SETS, NAME, {"metadata": {"labels": {"changed": "yes"}}}, namespace=NAMESPACE)

    assert "standby west refuses Deployment web" in (await hold_with(app, "StandbyCannotStart"))["message"]
    assert (await app.status())["prediction"]["cluster"] == "north"
    await app.east.change(power=False)
    await app.runs_in(app.north, first)


@protected_scenario(DATABASE, drills=False)
async def test_workload_in_conflict_is_not_protected_and_is_neither_moved_nor_restored_elsewhere(app, first):
    template = await app.api.get(STATEFUL_SETS, NAME, namespace=NAMESPACE)
    await app.api.delete(STATEFUL_SETS, NAME, namespace=NAMESPACE, options={"propagationPolicy": "Orphan"})
    await asyncio.sleep(5)
    app.east.nodes.change(STATEFUL_SETS, app.east.member.get(STATEFUL_SETS, NAME, NAMESPACE), "spec", minReadySeconds=1)
    changed = {"metadata": {"name": NAME}, "spec": {**template["spec"], "serviceName": "other"}}
    await app.api.create(STATEFUL_SETS, manifests.in_namespace(STATEFUL_SETS, changed))

    hold = await hold_with(app, "NotApplied")
    assert hold["message"].startswith("StatefulSet db is not applied in east: the cluster has an unmanaged object")
    assert "NotReady" not in str((await app.status())["warnings"])
    with pytest.raises(FederateError, match="StatefulSet db is not applied in east"):
        await app.operate("Restore", to="west")
    with pytest.raises(Refused, match="is not applied in east, so it cannot be stopped"):
        await app.history.commands.command("east", "west", objects=MOVED).move()
    await app.keeps_running(app.east, 2)


def with_cpus(cpus, kind, manifest):
    manifest["spec"]["template"]["spec"]["containers"][0]["resources"] = {"requests": {"cpu": str(cpus)}}
    return kind, manifest


@protected_scenario(with_cpus(20, *manifests.stateful_set(NAME)), nodes=2, drills=False)
async def test_applications_that_fit_into_their_standby_only_one_at_a_time_are_at_risk_and_still_fail_over(app, first):
    [spare] = set(app.west.machines) - {app.west.node_of(next(iter(app.west.claims())))}
    app.west.nodes.cordon(spare)  # a node has 32 CPUs
    await install_in(app.history, FRONT, [with_cpus(20, *manifests.deployment("web"))])
    await asyncio.sleep(15)

    with pytest.raises(FederateError, match="west has no room for the 2 applications that would arrive from east"):
        await (await protector(app.history, [])).protect(Options(namespace=FRONT, bucket=BUCKET, drills=False), 120)
    assert "Insufficient cpu" in (await hold_with(app, "CannotSchedule"))["message"]

    app.west.nodes.cordon(spare, on=False)
    await asyncio.sleep(20)
    assert [each["state"] for each in (await Group(app.history).summaries()).values()] == ["Protected"] * 2

    app.west.nodes.cordon(spare)
    await hold_with(app, "CannotSchedule")
    await app.east.change(power=False)
    await app.until(lambda status: status["cluster"] == "west", 60)


@protected_scenario(with_cpus(20, *manifests.stateful_set(NAME)), nodes=2, drills=False)
async def test_the_replicas_of_one_application_do_not_keep_another_from_the_standby(app, first):
    node = app.west.node_of(next(iter(app.west.claims())))
    [spare] = set(app.west.machines) - {node}
    app.west.nodes.cordon(spare)
    await install_in(app.history, FRONT, [with_cpus(12, *manifests.deployment("web", 2))])
    await asyncio.sleep(15)

    with pytest.raises(FederateError, match="2 applications that would arrive from east with all replicas"):
        await (await protector(app.history, [])).protect(Options(namespace=FRONT, bucket=BUCKET, drills=False), 120)

    # The front end takes the node after the database's failover has checked it.
    await hold_with(app, "CannotSchedule")
    await app.east.change(power=False)
    await app.until(lambda status: status["cluster"] == "west", 60)
    await asyncio.sleep(60)
    pods = [pod for pod in app.west.member.objects(PODS) if labels_of(pod).get("app") in (NAME, "web")]
    assert sorted(labels_of(pod)["app"] for pod in pods if is_ready(pod)) == sorted([NAME, "web"])
