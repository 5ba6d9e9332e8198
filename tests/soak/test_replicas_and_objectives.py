"""Replicas, standbys' drills and objectives, in the simulated federation with real files."""

import asyncio

import pytest

from cluster.api.resources import NAMESPACES, SECRETS
from cluster.data.backups.isolation.objects import namespace_name
from cluster.data.kinds import DRILLS, SCHEDULES
from cluster.machinery.objects import copy_object
from federation.api.resources import OVERRIDE_POLICIES, PROPAGATION_POLICIES
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated.data_history import POLICY
from tests.federations.simulated.data_scenarios import observed_problems, scenario
from tests.federations.simulated.data_sites import CLAIM, NAME, NAMESPACE
from tests.federations.simulated.staged_application import put
from tests.federations.templates import stateful_set

pytestmark = pytest.mark.timeout(300)
ROLE = [
    {"variables": True, "overriders": {"env": [{"name": "PRIMARY", "operator": "add", "value": "${data.cluster}"}]}},
    {"dataRole": "Standby", "overriders": {"env": [{"name": "FOLLOWS", "operator": "add", "value": "yes"}]}},
]


async def set_policy(app, **data):
    failover = {**POLICY["failover"], "data": {"backupSchedule": NAME, **data}}
    await put(app.tenant, PROPAGATION_POLICIES, NAMESPACE, NAME, spec={**POLICY, "failover": failover})


async def replicate(app, name=NAME, fresh="status.readyReplicas == primary.readyReplicas", **data):
    selectors = [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": name}]
    await set_policy(app, replication={"resourceSelectors": selectors, "fresh": fresh}, **data)
    await put(
        app.tenant, OVERRIDE_POLICIES, NAMESPACE, NAME, spec={"resourceSelectors": selectors, "overrideRules": ROLE}
    )


async def all_fresh(app):
    await app.until(lambda status: [replica["fresh"] for replica in status["replicas"]] == [True, True])
    await asyncio.sleep(20)
    return await app.protected()


async def switched(app, before):
    return await app.until(lambda status: status["origin"] != before["origin"] and not status["operation"])


def role(site, name=NAME):
    (container,) = site.member.get(STATEFUL_SETS, name, NAMESPACE)["spec"]["template"]["spec"]["containers"]
    return {variable["name"]: variable["value"] for variable in container["env"]}


async def problems(app):
    return {(each.reason, each.occurrence) for each in await observed_problems(app.api)}


@scenario(fencing=True)
async def test_a_replica_is_promoted_and_the_former_primary_returns_as_one_with_its_claims_kept(app, before):
    await replicate(app, fencing=True, objectives={"lossSeconds": 2, "recoverySeconds": 10})
    fresh = await all_fresh(app)
    assert (role(app.east), role(app.west)) == ({"PRIMARY": "east"}, {"PRIMARY": "east", "FOLLOWS": "yes"})
    assert (fresh["objectives"]["loss"]["met"], fresh["objectives"]["recovery"]["met"]) == (True, None)
    claims, written = {site.name: site.claim()["metadata"]["uid"] for site in (app.west, app.north)}, app.east.volume

    await app.east.change(power=False)
    status = await switched(app, before)
    primary = app.history.sites[status["cluster"]]
    assert status["lastRestore"]["replicaTime"]
    assert primary is app.west
    await app.until(lambda _: role(primary) == {"PRIMARY": primary.name})
    assert primary.claim()["metadata"]["uid"] == claims[primary.name]

    await app.east.change(power=True, link=False)
    await asyncio.sleep(10)
    assert not app.east.has_database, "it is fenced"
    await app.east.change(link=True)
    status = await all_fresh(app)
    assert role(app.east) == {"PRIMARY": primary.name, "FOLLOWS": "yes"}
    assert app.east.has_database, "its fence is gone"
    ((kept,),) = (entry["claims"] for entry in status["unmergedWrites"])
    assert app.east.claims()[kept][: len(written)] == written
    assert not set(app.east.volume) & set(written)
    assert app.north.claim()["metadata"]["uid"] != claims["north"], "it may have been ahead"
    assert status["objectives"]["recovery"]["source"] == "the last failover"
    assert ("ObjectiveMissed", "recovery") in await problems(app)


@scenario()
async def test_a_failover_restores_the_claims_that_are_not_replicated(app, before):
    await put(app.tenant, STATEFUL_SETS, NAMESPACE, "log", spec=stateful_set("log", 1)["spec"])
    await replicate(app, "log")
    await all_fresh(app)
    uid, written = app.west.claim("data-log-0")["metadata"]["uid"], app.east.volume
    await asyncio.sleep(30)

    await app.east.change(power=False)
    status = await app.runs_in(app.west, before)

    assert "the other claims are from backup" in status["lastRestore"]["message"]
    assert app.west.volume[: len(written)] == written
    assert app.west.claim("data-log-0")["metadata"]["uid"] == uid
    await app.until(lambda status: status["state"] == "Protected")


@scenario()
async def test_a_replica_that_is_older_than_the_backup_is_not_promoted(app, before):
    await replicate(app)
    await all_fresh(app)
    await replicate(app, fresh="status.lag < 1")
    assert "cannot be evaluated" in (await app.held_by("ReplicaNotFresh"))["message"]
    written, replica = app.east.volume, app.west.volume
    await asyncio.sleep(120)
    assert ("ReplicaNotFresh", "west") in await problems(app)

    await app.east.change(power=False)
    status = await switched(app, before)

    assert (status["cluster"], status["lastRestore"]["replicaTime"]) == ("west", None)
    assert app.west.volume[: len(written)] == written
    assert any(volume[: len(replica)] == replica for volume in app.west.claims().values())


@scenario()
async def test_a_requested_switchover_loses_nothing_and_the_former_primary_keeps_its_claims(app, before):
    await replicate(app)
    await all_fresh(app)
    uids, written = [site.claim()["metadata"]["uid"] for site in (app.east, app.north)], app.east.volume

    await app.operate("Restore", to="west")
    status = await all_fresh(app)

    assert (status["cluster"], status["lastRestore"]["lossless"]) == ("west", True)
    assert app.west.volume[: len(written)] == written
    assert [site.claim(CLAIM)["metadata"]["uid"] for site in (app.east, app.north)] == uids
    assert role(app.east) == role(app.north) == {"PRIMARY": "west", "FOLLOWS": "yes"}


@scenario()
async def test_standbys_drill_and_their_results_measure_the_objectives(app, before):
    await set_policy(app, objectives={"lossSeconds": 8, "recoverySeconds": 600})
    await app.tenant.patch(SCHEDULES, NAME, {"spec": {"drill": {"schedule": "@every 2m"}}}, namespace=NAMESPACE)
    status = await app.until(lambda status: [bool(drill["lastRecovery"]) for drill in status["drills"]] == [True] * 2)
    assert status["objectives"]["recovery"]["met"]
    assert await problems(app) == {("ObjectiveMissed", "loss")}
    assert not app.east.member.objects(DRILLS)

    token = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "token", "namespace": NAMESPACE}}
    app.east.member.put(SECRETS, copy_object(token))
    volumes = [{"name": "token", "secret": {"secretName": "token"}}]
    await app.tenant.patch(
        STATEFUL_SETS, NAME, {"spec": {"template": {"spec": {"volumes": volumes}}}}, namespace=NAMESPACE
    )
    assert "lacks Secret token" in (await app.held_by("StandbyLacksObject"))["message"]
    status = await app.until(lambda status: all(drill["error"] for drill in status["drills"]))
    assert (status["state"], "needs Secret token" in status["drills"][0]["error"]) == ("AtRisk", True)
    assert {("DrillFailed", "west"), ("DrillFailed", "north")} <= await problems(app)

    app.west.member.put(SECRETS, copy_object(token))
    await app.east.change(power=False)
    await app.runs_in(app.west, before)
    await app.until(lambda _: not app.west.member.objects(DRILLS))
    assert not app.west.member.get(NAMESPACES, namespace_name(NAMESPACE))

    await app.tenant.patch(SCHEDULES, NAME, {"spec": {"drill": None}}, namespace=NAMESPACE)
    await app.until(lambda status: not status["drills"] and not app.north.member.objects(DRILLS))


@scenario(warm=True)
async def test_a_warm_standby_drills_its_copy_unless_the_drill_asks_for_a_backup(app, before):
    await app.until(lambda status: status["standby"]["time"])
    for drill, source in (({"schedule": "@daily"}, "StandbyCopy"), ({"source": "Backup"}, "Backup")):
        await app.tenant.patch(SCHEDULES, NAME, {"spec": {"drill": drill}}, namespace=NAMESPACE)
        wanted = {"north": "Backup", "west": source}
        await app.until(
            lambda status, wanted=wanted: (
                wanted == {each["cluster"]: (each["lastRecovery"] or {}).get("source") for each in status["drills"]}
            )
        )
    await app.east.change(power=False)
    assert (await app.runs_in(app.west, before))["lastRestore"]["copyTime"]
