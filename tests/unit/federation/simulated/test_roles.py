"""Operators, webhooks, claims and CronJobs are placed by their role. test_charts.py covers hooks and whole charts."""

import pytest

from cluster.api import resources
from federation.api.refs import Ref, placement_key
from federation.api.resources import CLUSTERS, PLACEMENTS, PROPAGATION_POLICIES
from federation.caches.effective_policy import REBALANCE
from tests.federations.simulated.placement import (
    Federation,
    deployment,
    deployment_ref,
    federation as federation,
    only,
    parts,
    policy,
)
from tests.federations.simulated.settling import settle

WEBHOOKS = resources.named("validatingwebhookconfigurations.admissionregistration.k8s.io")
CRON_JOBS = resources.named("cronjobs.batch")
MEMBERS = ("east", "north", "west")


@pytest.fixture(autouse=True)
async def members(federation: Federation) -> None:
    for name in MEMBERS:
        await federation.join(name)
        await federation.client.patch(CLUSTERS, name, {"status": {"apis": None}}, subresource="status")
    await federation.start()


async def create_webhook(federation: Federation, name: str) -> Ref:
    service = {"metadata": {"name": name}, "spec": {"selector": {"app": name}, "ports": [{"port": 443}]}}
    webhook = {
        "name": "check.example.test",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": {"service": {"namespace": "default", "name": name}},
    }
    await federation.client.create(resources.SERVICES, service, namespace="default")
    await federation.client.create(WEBHOOKS, {"metadata": {"name": name}, "webhooks": [webhook]})
    return Ref(WEBHOOKS.group, WEBHOOKS.kind, "", name)


async def test_operator_runs_in_each_cluster_and_its_webhook_only_there(federation: Federation) -> None:
    await federation.create(PROPAGATION_POLICIES, policy("two", "Deployment", "apps/v1", only("east", "west")))
    await federation.create(resources.DEPLOYMENTS, deployment("operator", 1))
    await federation.placed(deployment_ref("operator"), lambda placement: len(parts(placement)) == 1)

    webhook = await create_webhook(federation, "operator")

    await federation.placed(deployment_ref("operator"), lambda placement: parts(placement) == {"east": 1, "west": 1})
    found = await federation.placed(webhook, lambda placement: parts(placement).keys() == {"east", "west"})
    assert found["spec"]["passedOver"] == [{"cluster": "north", "why": "its Service has no Pods there"}]


async def test_replica_scheduling_overrides_the_role(federation: Federation) -> None:
    await federation.create(PROPAGATION_POLICIES, policy("p", "Deployment", "apps/v1", {"replicaScheduling": {}}))
    webhook = await create_webhook(federation, "single")
    await federation.create(resources.DEPLOYMENTS, deployment("single", 1))

    operator = await federation.placed(deployment_ref("single"))

    assert len(parts(operator)) == 1
    await federation.placed(webhook, lambda placement: parts(placement).keys() == parts(operator).keys())


async def test_object_of_an_earlier_release_stays_until_it_is_rebalanced(federation: Federation) -> None:
    ref = deployment_ref("old")
    await federation.create(resources.DEPLOYMENTS, deployment("old", 1))
    before = parts(await federation.placed(ref))
    await federation.stop()
    earlier = {"spec": {"defaultsVersion": None}}
    await federation.client.patch(PLACEMENTS, placement_key(ref).name, earlier, namespace="default")
    webhook = await create_webhook(federation, "old")

    await federation.start()
    await federation.placed(webhook)
    await settle()
    assert parts(await federation.placed(ref)) == before

    request = {"metadata": {"annotations": {REBALANCE: "1"}}}
    await federation.client.patch(resources.DEPLOYMENTS, "old", request, namespace="default")
    await federation.placed(ref, lambda placement: parts(placement) == dict.fromkeys(MEMBERS, 1))


async def test_claim_and_job_go_where_the_workload_of_the_claim_is(federation: Federation) -> None:
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    claims = resources.named("persistentvolumeclaims")
    await federation.client.create(claims, {"metadata": {"name": "data"}, "spec": spec}, namespace="default")
    await federation.create(resources.DEPLOYMENTS, deployment("db", 1, volumes=volumes))
    home = parts(await federation.placed(deployment_ref("db"))).keys()
    await federation.placed(Ref("", claims.kind, "default", "data"), lambda placement: parts(placement).keys() == home)

    for name in ("backup", "export", "repair"):
        pod = deployment(name, volumes=volumes, restartPolicy="Never")["spec"]["template"]
        job = {"metadata": {"name": name}, "spec": {"template": pod}}
        await federation.client.create(resources.named("jobs.batch"), job, namespace="default")
        assert parts(await federation.placed(Ref("batch", "Job", "default", name))).keys() == home


@pytest.mark.parametrize(
    ("concurrency", "placement", "copies"),
    [
        ("Allow", {}, 3),
        ("Forbid", {}, 1),
        ("Allow", {"cronJobs": "Once"}, 1),
        ("Forbid", {"cronJobs": "InEachCluster"}, 3),
    ],
)
async def test_cron_job_runs_once_or_in_each_cluster(
    federation: Federation, concurrency: str, placement: dict[str, str], copies: int
) -> None:
    await federation.create(PROPAGATION_POLICIES, policy("p", "CronJob", "batch/v1", placement))
    job = {"spec": {"template": deployment("report", restartPolicy="Never")["spec"]["template"]}}
    spec = {"schedule": "* * * * *", "concurrencyPolicy": concurrency, "jobTemplate": job}
    await federation.client.create(CRON_JOBS, {"metadata": {"name": "r"}, "spec": spec}, namespace="default")
    ref = Ref("batch", "CronJob", "default", "r")

    clusters = parts(await federation.placed(ref))
    assert len(clusters) == copies

    if copies == 1:
        await federation.lose(next(iter(clusters)), "2020-01-01T00:00:00Z")
        await federation.placed(ref, lambda placement: len(parts(placement)) == 1 and parts(placement) != clusters)


async def test_member_that_drops_a_field_gets_no_replicas(federation: Federation) -> None:
    ref = deployment_ref("new")
    await federation.create(resources.DEPLOYMENTS, deployment("new", 6))
    template = (await federation.placed(ref))["spec"]["template"]
    dropped = {"fields": ["spec.template.spec.hostnameOverride"], "generation": template["generation"]}

    await federation.report(ref, {"north": {"state": "Failed", "uid": template["uid"], "dropped": dropped}})

    found = await federation.placed(ref, lambda placement: parts(placement) == {"east": 3, "west": 3})
    assert "does not support spec.template.spec.hostnameOverride" in found["spec"]["passedOver"][0]["why"]
    await federation.set_status("north", kubernetesVersion="v1.36.2")
    await federation.placed(ref, lambda placement: "does not support" not in str(placement["spec"]))
