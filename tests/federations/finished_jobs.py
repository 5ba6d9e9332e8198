"""Jobs that end in each way, and a check of their copies that any member must pass."""

from cluster.api.resources import PODS
from cluster.data.applications.changes.creation import create_objects
from cluster.data.applications.finished_jobs import JOBS, is_finished_job
from cluster.data.applications.selection import list_all, read_application
from tests.waiting import until


def job(name, **spec):
    pod = {"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "job"}]}}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {"template": pod, **spec}}


ENDINGS = (
    job("plain"),
    job("indexed", completionMode="Indexed", completions=2, parallelism=2),
    job("queue", parallelism=2),
    job("late", parallelism=0, activeDeadlineSeconds=1),
)


def result_of(job):
    status = job.get("status") or {}
    conditions = {entry["type"] for entry in status.get("conditions") or () if entry["status"] == "True"}
    fields = ("startTime", "completionTime", "succeeded", "failed")
    return conditions, {field: status.get(field) for field in fields}


async def check_copies_keep_their_results(client, source, target):
    """Copy a namespace with the Jobs of ENDINGS as a restore or a move does."""

    async def results(namespace):
        jobs = await list_all(client, JOBS, namespace)
        return {job["metadata"]["name"]: result_of(job) for job in jobs if is_finished_job(job)}

    async def have_ended():
        return len(await results(source)) == len(ENDINGS)

    await until(have_ended)
    application = await read_application(client, source, cluster_scoped=False)
    for _ in range(2):
        await create_objects(client, [application.namespace, *application.objects], target)

    assert await results(target) == await results(source)
    assert "Failed" in (await results(target))["late"][0]
    assert await list_all(client, PODS, target) == []
