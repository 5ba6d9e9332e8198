"""A finished Job neither runs again nor goes missing. The members have real API servers and Job controllers."""

import asyncio

import pytest
import pytest_asyncio

from cluster.api.resources import DEPLOYMENTS, EVENTS, PODS
from cluster.data.applications.finished_jobs import JOBS, is_finished_job
from cluster.data.kinds import DEFINITIONS, SCHEDULES, definitions
from federation.api.resources import DATA_OPERATIONS, PLACEMENTS
from tests.federations.finished_jobs import ENDINGS, check_copies_keep_their_results, job, result_of
from tests.federations.simulated.data_history import SCHEDULE
from tests.federations.simulated.objects import Objects, TwoMembers
from tests.federations.simulated.stack import real_member, running_apiserver
from tests.integration.federation.members import deployment
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")
RBAC = "rbac.authorization.k8s.io"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def two_members(tmp_path_factory):
    """The members serve the kinds of backups when they join."""
    async with running_apiserver(tmp_path_factory.mktemp("federation")) as stack:
        members = {
            name: await stack.exits.enter_async_context(real_member(hollow_nodes=1)) for name in ("east", "west")
        }
        for member in members.values():
            for definition in definitions():
                await member.create(DEFINITIONS, definition)
        await stack.start_manager()
        await stack.join(members)
        yield TwoMembers(*map(Objects, (stack.api, stack.tenant, *members.values())))


def policy(name, kinds, *clusters, **spec):
    selectors = [{"apiVersion": kind.api_version, "kind": kind.kind} for kind in kinds]
    groups = [{"affinityName": cluster, "clusterNames": [cluster]} for cluster in clusters]
    spec = {"resourceSelectors": selectors, "placement": {"clusterAffinities": groups}, **spec}
    head = {"apiVersion": "federation.hanse.io/v1beta1", "kind": "PropagationPolicy"}
    return {**head, "metadata": {"name": name}, "spec": spec}


async def finished(objects, name):
    async def found():
        return is_finished_job(live := await objects.get(JOBS, name)) and live

    return await until(found, f"Job {name} has finished")


async def use_data_in(api, cluster, name):
    async def origin():
        return next(
            (entry["spec"]["data"].get("origin") for entry in await api.items(PLACEMENTS) if "data" in entry["spec"]),
            "",
        )

    spec = {"type": "Declare", "schedule": "db", "to": cluster, "force": True, "replaces": [await until(origin)]}
    head = {"apiVersion": DATA_OPERATIONS.api_version, "kind": DATA_OPERATIONS.kind}
    await api.put({**head, "metadata": {"name": name}, "spec": spec})


async def started_pods(member):
    events = await member.items(EVENTS)
    return sum(event["reason"] == "SuccessfulCreate" and event["involvedObject"]["kind"] == "Job" for event in events)


async def test_jobs_follow_the_data_there_and_back_and_only_an_unfinished_one_starts_again(two_members):
    api, _, east, west = await two_members.new_namespace("follows")
    data = {"failover": {"data": {"backupSchedule": "db"}}}
    await api.put(policy("db", (SCHEDULES, JOBS), "east", "west", **data))
    schedule = {"apiVersion": SCHEDULES.api_version, "kind": SCHEDULES.kind, "metadata": {"name": "db"}}
    await api.client.create(SCHEDULES, {**schedule, "spec": {**SCHEDULE, "suspend": True}}, namespace=api.namespace)
    await use_data_in(api, "east", "first")
    hook = job("hook", ttlSecondsAfterFinished=3600)
    hook["metadata"]["annotations"] = {"helm.sh/hook": "post-install"}
    await api.put(*ENDINGS, hook, job("later", suspend=True))
    names = [entry["metadata"]["name"] for entry in (*ENDINGS, hook)]
    results = {name: result_of(await finished(api, name)) for name in names}
    await asyncio.sleep(2)
    in_east = await started_pods(east)

    for name, target, source in (("west", west, east), ("east", east, west)):
        await use_data_in(api, name, f"to-{name}")
        await until(lambda source=source: source.lacks(JOBS, "plain"), "the Job has left")
        assert {name: result_of(await finished(target, name)) for name in names} == results
        assert not is_finished_job(await until(lambda target=target: target.get(JOBS, "later")))
    await east.delete(JOBS, "plain", propagationPolicy="Background")
    assert result_of(await finished(east, "plain")) == results["plain"]
    await asyncio.sleep(5)
    assert (await started_pods(east), await started_pods(west)) == (in_east, 0)

    await api.patch(JOBS, "later", {"spec": {"suspend": False}})
    await finished(api, "later")
    await api.patch(JOBS, "hook", {"spec": {"ttlSecondsAfterFinished": 1}})
    await until(lambda: east.lacks(JOBS, "hook"), "the Job has expired")
    await api.delete(JOBS, "plain", propagationPolicy="Background")
    await until(lambda: east.lacks(JOBS, "plain"))
    await api.put(job("plain"))
    assert result_of(await finished(api, "plain")) != results["plain"], "a new Job with the same name runs"


async def test_a_job_without_data_is_shown_where_a_workload_reads_jobs(two_members):
    api, _, east, west = await two_members.new_namespace("readers")
    await api.put(policy("jobs", (JOBS,), "east", "west"), policy("web", (DEPLOYMENTS,), "west"))
    await api.put(job("prepare"), deployment("web", api.namespace, replicas=1))
    result = result_of(await finished(api, "prepare"))
    await asyncio.sleep(5)
    assert await west.lacks(JOBS, "prepare")

    head = {"apiVersion": f"{RBAC}/v1", "metadata": {"name": "jobs"}}
    await api.put(
        {**head, "kind": "Role", "rules": [{"apiGroups": ["batch"], "resources": ["jobs"], "verbs": ["get"]}]}
    )
    subjects = [{"kind": "ServiceAccount", "name": "default"}]
    await api.put({**head, "kind": "RoleBinding", "roleRef": {"kind": "Role", "name": "jobs"}, "subjects": subjects})

    assert result_of(await finished(west, "prepare")) == result
    assert (await started_pods(east), await started_pods(west)) == (1, 0)
    await api.delete(DEPLOYMENTS, "web")
    await until(lambda: west.lacks(JOBS, "prepare"))
    assert len(await east.items(PODS)) == 1


async def test_a_finished_job_that_is_cleaned_up_in_its_member_does_not_run_again(two_members):
    api, _, east, _ = await two_members.new_namespace("cleaned")
    await api.put(policy("jobs", (JOBS,), "east"), job("migrate"))
    result = result_of(await finished(api, "migrate"))

    await east.delete(JOBS, "migrate", propagationPolicy="Background")
    assert result_of(await finished(east, "migrate")) == result
    await api.patch(JOBS, "migrate", {"metadata": {"labels": {"seen": "yes"}}})
    await asyncio.sleep(5)

    assert await east.names(JOBS, "seen=yes") == ["migrate"]
    assert await started_pods(east) == 1


async def test_a_restore_or_a_move_of_a_namespace_keeps_the_results(two_members):
    east = two_members.east.within("own")
    await east.put({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "own"}}, *ENDINGS)

    await check_copies_keep_their_results(east.client, "own", "copy")
