"""A fence stops every Pod that would also run in the standby, from its start, and no other."""

import asyncio
from unittest import mock

import pytest

from cluster.api.resources import CONFIG_MAPS, PODS, SERVICE_ACCOUNTS, named
from cluster.client.rest import ApiClient
from cluster.data.kinds import DEFINITIONS
from cluster.data.leases import fences
from cluster.data.leases.timers import STANDARD
from cluster.machinery.kubeconfig.client_config import ClientConfig
from cluster.machinery.objects import key_of, name_of
from cluster.machinery.status_errors import Invalid, NotFound
from federation.api.resources import DATA_OPERATIONS
from federation.applications.fencing.survey import FenceSurvey
from tests.fakes.member.controllers import JOBS, STATEFUL_SETS
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_objects import reference
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import NAME, NAMESPACE
from tests.federations.simulated.data_workloads import DATABASE_DEFINITION, DATABASES
from tests.federations.simulated.stack import background, real_member, running_apiserver
from tests.long_runs import long_run
from tests.waiting import until

PROGRAMS_MAY_EDIT = {
    "metadata": {"name": "programs"},
    "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
    "subjects": [{"kind": "Group", "name": "system:serviceaccounts"}],
}


def without_labels(manifest):
    kind, obj = manifest
    spec = obj["spec"].get("jobTemplate", obj)["spec"]
    spec["template"]["metadata"] = {}
    return kind, obj


def running(site):
    return {name_of(each.pod).partition("-")[0] for each in site.processes() if not each.is_frozen}


async def create(client, *objects):
    for kind, manifest in objects:
        await client.create(kind, manifests.in_namespace(kind, manifest), params={"fieldManager": "kubectl-create"})


async def seen_running(site, seconds):
    seen = set()
    for _ in range(seconds):
        await asyncio.sleep(1)
        seen |= running(site)
    return seen


@protected_scenario(manifests.stateful_set(NAME))
async def test_pods_without_labels_and_claims_stop_with_the_lease_and_local_ones_do_not(app, before):
    east, member = app.east, app.history.commands.members["east"]
    await create(app.tenant, without_labels(manifests.cron_job("report")), manifests.cron_job("mail"))
    await create(app.tenant, manifests.job("done"))
    lookalike = manifests.bare_pod("debug", [])
    lookalike[1]["metadata"]["labels"] = {"app": "mail"}
    await create(member, lookalike, manifests.deployment("local"))
    assert await seen_running(east, 70) == {NAME, "report", "mail", "done", "debug", "local"}
    await app.held_by("NotFederated")

    await app.uplink(east, up=False)
    await app.until(lambda status: status["cluster"] == "west")

    assert await seen_running(east, 70) == {"debug", "local"}
    await app.uplink(east, up=True)
    await app.until(lambda _: fence_in(east) is None)
    assert await seen_running(east, 10) == {"debug", "local"}


def fence_in(site):
    return site.member.get(CONFIG_MAPS, fences.NAME, fences.NAMESPACE)


async def until_it_has_the_workload(site):
    async with asyncio.timeout(200):
        while not site.member.get(STATEFUL_SETS, NAME, NAMESPACE):  # noqa: ASYNC110
            await asyncio.sleep(0.02)


@pytest.mark.parametrize("is_requested", [False, pytest.param(True, marks=long_run)])
def test_the_target_has_the_fence_before_the_pods_so_a_partition_at_their_start_stops_them(tmp_path, is_requested):
    @protected_scenario(manifests.stateful_set(NAME), drills=False)
    async def live(app, before):
        async with background(app.operate("Restore", to="west") if is_requested else app.history.lose_power()):
            await until_it_has_the_workload(app.west)
            await app.uplink(app.west, up=False)

        assert await seen_running(app.west, int(STANDARD.wait)) == {NAME}
        assert running(app.west) == set()

    live(tmp_path)


@long_run
@protected_scenario(manifests.stateful_set(NAME), drills=False)
async def test_a_failover_continues_without_a_fence_that_does_not_arrive_and_says_so(app, before):
    async def hang(*_):
        await asyncio.Event().wait()

    with mock.patch.object(FenceSurvey, "run", hang):
        await app.history.lose_power()
        await app.runs_in(app.west, before)

        (operation,) = (await app.api.list(DATA_OPERATIONS))["items"]
        assert "west had not received the fence" in operation["status"]["message"]
        await app.until(lambda status: "west cannot fence the application" in str(status["holds"]), 10)


@long_run
@protected_scenario(manifests.stateful_set(NAME), drills=False)
async def test_a_standby_loses_its_fence_when_the_failover_is_not_needed(app, before):
    app.history.bucket.is_read_only = True
    await app.east.change(link=False, api=False)
    await app.until(lambda _: fence_in(app.west))

    app.history.bucket.is_read_only = False
    await app.east.change(link=True, api=True)

    await app.until(lambda status: status["state"] == "Protected" and not fence_in(app.west))
    await app.keeps_running(app.east, 40)


@long_run
@protected_scenario(manifests.stateful_set(NAME), drills=False)
async def test_the_way_back_gives_no_lease_to_the_pods_that_a_failover_has_left_behind(app, before):
    stays = {"metadata": {"finalizers": ["example.com/stays"]}}
    await app.history.commands.members["east"].patch(STATEFUL_SETS, NAME, stays, namespace=NAMESPACE)
    await app.uplink(app.east, up=False)
    await app.runs_in(app.west, before)
    await app.uplink(app.east, up=True)
    await asyncio.sleep(30)
    assert app.east.member.get(PODS, f"{NAME}-0", NAMESPACE)

    async with background(app.operate("Restore", to="east", force=True)):
        assert await seen_running(app.east, 40) == set()


async def test_a_pod_that_descends_from_an_operators_resource_is_covered_from_its_creation(tmp_path):
    fence = fences.Fence(namespace="default", name=NAME, term="one", owners=("Database db",))
    job = manifests.job("vacuum")[1]["spec"] | {"suspend": True}
    spec = job["template"]["spec"]

    async def create_owned(kind, name, owner=None, **fields):
        metadata = {"name": name, "namespace": "default", "ownerReferences": [reference(owner)] if owner else []}
        metadata |= fields.pop("metadata", {})
        return await api.create(
            kind, {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, **fields}
        )

    async def pod_of(owner, name, **fields):
        return await create_owned(PODS, name, owner, spec=spec, **fields)

    async def spawned_by(creator):
        """Create a Pod without an owner, with the token of another Pod."""
        namespace = key_of(creator).namespace
        request = {"spec": {"boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": name_of(creator)}}}
        issued = await api.create(SERVICE_ACCOUNTS, request, namespace=namespace, name="default", subresource="token")
        config = ClientConfig(servers=api.config.servers, ca_data=api.config.ca_data, token=issued["status"]["token"])
        async with ApiClient(config) as client:
            return await client.create(
                PODS, {"metadata": {"generateName": "spawned-"}, "spec": spec}, namespace="default"
            )

    async with running_apiserver(tmp_path), real_member() as api:
        await api.create(DEFINITIONS, DATABASE_DEFINITION)
        await api.create(named("clusterrolebindings.rbac.authorization.k8s.io"), PROGRAMS_MAY_EDIT)
        await until(lambda: is_served(api), "the cluster serves Databases")
        database, other = await create_owned(DATABASES, "db"), await create_owned(DATABASES, "other")
        own_job = await create_owned(JOBS, "vacuum", await create_owned(DATABASES, "part", database), spec=job)
        other_job = await create_owned(JOBS, "other", other, spec=job)
        assert "annotations" not in (await pod_of(own_job, "without-fences"))["metadata"]

        await api.create(CONFIG_MAPS, fences.config_map_with(None, [fence]))

        own = await pod_of(own_job, "own")
        copied = await pod_of(None, "copied", metadata={"annotations": own["metadata"]["annotations"]})
        assert list(map(fence.covers, (own, await pod_of(other_job, "other"), copied))) == [True, False, False]
        spawned, namesake = await spawned_by(own), await pod_of(None, "own", metadata={"namespace": "kube-public"})
        created = spawned, await spawned_by(spawned), await spawned_by(namesake)
        assert list(map(fence.covers, created)) == [True, True, False]
        with pytest.raises(Invalid):
            await pod_of(None, "invalid", metadata={"ownerReferences": [{"kind": "Job"}, reference(own_job)]})


async def is_served(api):
    try:
        return await api.list(DATABASES)
    except NotFound:
        return None
