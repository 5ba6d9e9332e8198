"""A fence stops every Pod that would also run in the standby, and no other."""

import asyncio

import pytest

from cluster.api.resources import CONFIG_MAPS, PODS, SERVICE_ACCOUNTS, named
from cluster.backups.kinds import DEFINITIONS
from cluster.client.rest import ApiClient
from cluster.fencing import fences
from cluster.machinery.kubeconfig.client_config import ClientConfig
from cluster.machinery.objects import key_of, name_of
from cluster.machinery.status_errors import Invalid, NotFound
from tests.fakes.member.controllers import JOBS
from tests.federations.simulated import data_applications as manifests
from tests.federations.simulated.data_objects import reference
from tests.federations.simulated.data_scenarios import protected_scenario
from tests.federations.simulated.data_sites import NAME
from tests.federations.simulated.data_workloads import DATABASE_DEFINITION, DATABASES
from tests.federations.simulated.stack import real_member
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
    await app.protected()

    await app.uplink(east, up=False)
    await app.until(lambda status: status["cluster"] == "west")

    assert await seen_running(east, 70) == {"debug", "local"}
    await app.uplink(east, up=True)
    await app.until(lambda _: east.member.get(CONFIG_MAPS, fences.NAME, fences.NAMESPACE) is None)
    assert await seen_running(east, 10) == {"debug", "local"}


async def test_a_pod_that_descends_from_an_operators_resource_is_covered_from_its_creation():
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

    async with real_member() as api:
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
