"""The problems of applications in a simulated cluster. tests/soak/test_outage_histories.py has many more."""

import asyncio

import pytest

from cluster.api import resources
from cluster.data.kinds import SESSION
from cluster.machinery.causes import ANNOTATION
from cluster.problems import Severity
from tests.fakes import virtual_time
from tests.kubectl import needs_kubectl
from tests.outages.applications import Application, pod_spec
from tests.outages.cluster import running_cluster
from tests.outages.histories import Plan, run_history

pytestmark = [needs_kubectl, pytest.mark.timeout(300)]

INGRESSES, JOBS, CRON_JOBS = "ingresses.networking.k8s.io", "jobs.batch", "cronjobs.batch"


def test_a_history_with_ordinary_work_a_dead_node_and_faults():
    plans = [
        Plan("StatefulSet", 1, ["rollout"], "missing image"),
        Plan("Recreate", 1, ["deleted Pods"], "running Pods hang"),
        Plan("Deployment", 2, [], "rollout without quota"),
    ]
    run_history(plans, "dead node")


async def expect(app, seconds, *expected):
    """Wait until exactly these (reason, name, cause) are shown in the namespace. Return the problems."""

    def found():
        return [each for each in app.cluster.about(app.namespace) if each.reason != "NoBackup"]

    def is_met():
        return sorted((each.reason, each.about.name, each.cause) for each in found()) == sorted(expected)

    await app.cluster.until(seconds, is_met, f"{app.namespace} has {expected}")
    return found()


async def add_ingress(app, name, service="app", port=80, metadata=None, **spec):
    backend = {"service": {"name": service, "port": {"number": port}}}
    rule = {"host": f"{name}.example.com", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
    ingress = await app.create(INGRESSES, name, metadata, spec={"ingressClassName": "hanse", "rules": [rule], **spec})
    if "ingressClassName" not in spec:
        ingress["status"] = {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}
        await app.cluster.client.update(resources.named(INGRESSES), ingress, subresource="status")


def task(tag, **fields):
    pod = pod_spec(tag, {"readinessProbe": None, "livenessProbe": None}, restartPolicy="Never")
    return {"backoffLimit": 0, "template": {"spec": pod}, **fields}


async def broken_routes(app):
    await app.install(pod_spec())
    await app.create("services", "typo", spec={"selector": {"app": "ap"}, "ports": [{"port": 80}]})
    await app.create("services", "named", spec={"selector": {"app": "app"}, "ports": [{"port": 80, "targetPort": "x"}]})
    await add_ingress(app, "good")
    await add_ingress(app, "gone", "absent")
    await add_ingress(app, "port", port=81)
    await add_ingress(app, "target", "named")
    await add_ingress(app, "selector", "typo")
    await add_ingress(app, "class", ingressClassName="traefik")
    await add_ingress(app, "tls", tls=[{"secretName": "tls"}])
    problems = await expect(
        app,
        330,
        ("RouteWithoutBackend", "gone", "MissingService"),
        ("RouteWithoutBackend", "port", "WrongPort"),
        ("RouteWithoutBackend", "target", "WrongPort"),
        ("RouteWithoutBackend", "selector", "SelectorMatchesNothing"),
        ("RouteNotServed", "class", "MissingIngressClass"),
        ("RouteWithoutCertificate", "tls", "MissingSecret"),
    )
    assert all((each.severity is Severity.CRITICAL) == (each.reason == "RouteWithoutBackend") for each in problems)


async def route_of_a_workload(app):
    await app.install(pod_spec("missing"))
    await add_ingress(app, "web")
    await expect(app, 30, ("ApplicationDown", "app", "ImagePull"), ("RouteWithoutBackend", "web", "WorkloadDown"))
    await asyncio.sleep(60)
    [sent] = app.cluster.sent(app.namespace)
    assert sent.message.endswith(f"It affects Ingress {app.namespace}/web.")
    await app.scale(0)
    await expect(app, 15)
    await asyncio.sleep(100)
    await expect(app, 0)


async def denied_requests(app):
    await app.install(pod_spec())
    await add_ingress(app, "web", metadata={"annotations": {"nginx.ingress.kubernetes.io/auth-type": "digest"}})
    [problem] = await expect(app, 30, ("RequestsDenied", "web", "DeniedByAnnotation"))
    await app.cluster.run_command(problem.command)
    await expect(app, 15)


async def shared_quota(app):
    await app.create("resourcequotas", "small", spec={"hard": {"pods": "0"}})
    await asyncio.sleep(2)
    for name in ("a", "b"):
        await Application(app.cluster, app.namespace, "Deployment", 2, name).install(pod_spec())
    await asyncio.sleep(70)
    [sent] = app.cluster.sent(app.namespace)
    assert (sent.reason, sent.severity) == ("QuotaExceeded", Severity.CRITICAL)
    await app.cluster.run_command(sent.command)
    await expect(app, 30)


async def rollout_of_helm(app):
    await app.install(pod_spec())
    await app.wait_whole()
    await app.patch("deployments.apps", "app", {"metadata": {"annotations": {"meta.helm.sh/release-name": "shop"}}})
    await app.update(pod_spec("missing"))
    [problem] = await expect(app, 45, ("KubeDeploymentRolloutStuck", "app", "ImagePull"))
    assert "undo" not in problem.command
    assert "Helm release shop" in problem.remedy


async def two_broken_rollouts(app):
    app.kind = "Recreate"
    await app.install(pod_spec())
    await app.wait_whole()
    await app.update(pod_spec("missing"))
    await asyncio.sleep(30)
    await app.update(pod_spec("crash"))
    [problem] = await expect(app, 60, ("ApplicationDown", "app", "CrashLoop"))
    await app.cluster.run_command(problem.command)
    await expect(app, 30)


async def pods_of_an_operator(app):
    owner = await app.create("configmaps", "db")  # the garbage collector must find the owner
    reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": "db", "uid": owner["metadata"]["uid"]}
    for name, tag in (("db-1", "good"), ("db-2", "missing")):
        await app.create("pods", name, {"ownerReferences": [{**reference, "controller": True}]}, spec=pod_spec(tag))
    await expect(app, 45, ("ApplicationDegraded", "db", "ImagePull"))
    await app.delete("pods", "db-1")
    await expect(app, 30, ("ApplicationDown", "db", "ImagePull"))


async def jobs(app):
    await app.create(JOBS, "fails", spec=task("crash"))
    await app.create(JOBS, "waits", spec=task("missing"))
    await app.create(JOBS, "hook", {"annotations": {"helm.sh/hook": "pre-upgrade"}}, spec=task("crash"))
    await app.create("pods", "copy", {"labels": {SESSION: "backup"}}, spec=pod_spec("missing"))
    await app.create("pods", "debug", spec=task("crash")["template"]["spec"])
    await expect(app, 90, ("KubeJobFailed", "fails", "ExitCode"), ("JobStuck", "waits", "ImagePull"))


async def failing_cron_job(app, history=1, cause="ExitCode"):
    spec = {"schedule": "* * * * *", "failedJobsHistoryLimit": history, "jobTemplate": {"spec": task("crash")}}
    await app.create(CRON_JOBS, "report", spec=spec)
    await expect(app, 90, ("KubeJobFailed", "report", cause))
    for _ in range(70):
        await asyncio.sleep(1)
        assert [each.reason for each in app.cluster.about(app.namespace)] == ["KubeJobFailed"]
    await app.patch(CRON_JOBS, "report", {"spec": {"jobTemplate": {"spec": task("done")}}})
    await expect(app, 90)


async def failing_cron_job_without_history(app):
    await failing_cron_job(app, 0, "JobDeleted")


async def refused_cron_job(app):
    await app.create("resourcequotas", "small", spec={"hard": {"count/jobs.batch": "0"}})
    await asyncio.sleep(2)
    await app.create(CRON_JOBS, "report", spec={"schedule": "* * * * *", "jobTemplate": {"spec": task("done")}})
    [problem] = await expect(app, 380, ("CronJobMissed", "report", "Quota"))
    await app.cluster.run_command(problem.command)
    await expect(app, 130)


async def service_without_address(app):
    await app.create("services", "public", spec={"type": "LoadBalancer", "ports": [{"port": 80}]})
    await expect(app, 140, ("LoadBalancerPending", "public", "NoAddress"))


async def events_of_a_user(app):
    """Whatever an Event says, the check runs, and its commands have no option from it."""
    app.kind = "StatefulSet"
    await app.install(pod_spec(serviceAccountName="absent"))
    workload = await app.cluster.client.get(resources.named("statefulsets.apps"), "app", namespace=app.namespace)
    involved = {"kind": "StatefulSet", "namespace": app.namespace, "name": "app", "uid": workload["metadata"]["uid"]}
    for number, cause in enumerate(("Quota --all pods=1", "Quota q pods=many", "Quota q", "LimitRange a %7B0%7D", " ")):
        fields = {"involvedObject": involved, "type": "Warning", "reason": "FailedCreate"}
        metadata = {"annotations": {ANNOTATION: cause}}
        await app.create("events", f"own-{number}", metadata, **fields, lastTimestamp="2999-01-01T00:00:00Z")
        await asyncio.sleep(20)
        [problem] = app.cluster.about(app.namespace)[:1]
        assert problem.command == f"kubectl describe statefulset/app --namespace {app.namespace}"


STORIES = (
    broken_routes, route_of_a_workload, denied_requests, shared_quota, rollout_of_helm, two_broken_rollouts,
    pods_of_an_operator, jobs, failing_cron_job, failing_cron_job_without_history, refused_cron_job,
    service_without_address, events_of_a_user,
)  # fmt: skip


def test_routes_jobs_and_shared_causes(tmp_path):
    """The stories share a cluster, because most of their time is that of its idle controllers."""

    async def tell(cluster, story):
        app = Application(cluster, story.__name__.replace("_", "-"), "Deployment", 1)
        await app.create_namespace()
        await story(app)

    async def run():
        async with running_cluster(tmp_path) as cluster:
            await asyncio.gather(*(tell(cluster, story) for story in STORIES))

    virtual_time.run(run())
