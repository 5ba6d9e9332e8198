"""Rollouts, disruption budgets and Job limits across three members, followed with `kubectl rollout`."""

import base64
import json

import pytest
import pytest_asyncio

from cluster.api import resources
from cluster.api.resources import DAEMON_SETS, DEPLOYMENTS, NODES, PODS, SECRETS
from cluster.machinery.objects import is_ready
from federation.api.resources import DNS_RECORD_SETS, PLACEMENTS
from federation.placement.rollout.requests import APPROVE, PAUSE
from federation.placement.status.holds import holds_of
from tests.federations.simulated.rollout_fleet import NAMES, Fleet, fleet, stage, staged, wait_for, workload
from tests.kubectl import needs_kubectl
from tests.long_runs import long_run
from tests.waiting import until

pytestmark = [needs_kubectl, pytest.mark.asyncio(loop_scope="module")]
ONE_AT_A_TIME = {"rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}}
BUDGETS, JOBS = resources.named("poddisruptionbudgets.policy"), resources.named("jobs.batch")
STATEFUL_SETS = resources.named("statefulsets.apps")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def three(tmp_path_factory):
    async with fleet(tmp_path_factory.mktemp("home")) as running:
        yield running


def everywhere(image: str) -> list[str]:
    return [f"{name}:{image}" for name in NAMES]


async def test_a_bad_image_stops_at_one_pod_and_undo_restores_it(three: Fleet) -> None:
    await three.api.put(workload("Deployment", "web", replicas=3, strategy=ONE_AT_A_TIME))
    await three.kubectl_rollout("status", "deployment/web")
    await three.set_image(DEPLOYMENTS, "web", "bad")
    await three.wait_images("web", "east:bad", ready=False)

    async def reports_one_updated_replica() -> bool:
        status = await three.kubectl_rollout("status", "deployment/web", "--watch=false")
        return "1 out of 3 new replicas have been updated" in status

    await wait_for(reports_one_updated_replica, True)

    # Clusters that are held back scale and are repaired at their own revision.
    await three.api.patch(DEPLOYMENTS, "web", {"spec": {"replicas": 6}}, subresource="scale")
    await three.members["west"].delete(DEPLOYMENTS, "web")
    await three.wait_images("web", "north:v1", "north:v1", "west:v1", "west:v1")
    await three.api.patch(DEPLOYMENTS, "web", {"spec": {"replicas": 3}}, subresource="scale")

    assert (await three.kubectl_rollout("history", "deployment/web")).split()[3::2] == ["1", "2"]
    await three.kubectl_rollout("undo", "deployment/web")
    await three.kubectl_rollout("status", "deployment/web")
    await three.wait_images("web", *everywhere("v1"), ready=None)
    assert (await three.kubectl_rollout("history", "deployment/web")).split()[3::2] == ["2", "3"]

    await three.kubectl_rollout("pause", "deployment/web")
    await three.set_image(DEPLOYMENTS, "web", "v2")
    await wait_for(lambda: three.cluster_states("deployment.apps-web"), ["Waiting"] * 3)
    assert await three.images("web") == everywhere("v1")
    await three.kubectl_rollout("resume", "deployment/web")
    await three.kubectl_rollout("status", "deployment/web")
    assert await three.images("web") == everywhere("v2")
    await three.kubectl_rollout("status", "deployment/web", "--revision=4")


async def test_a_stateful_set_keeps_its_order_and_partition(three: Fleet) -> None:
    async def by_ordinal() -> list[str]:
        pods = sorted((pod for _, pod in await three.pods("db")), key=lambda pod: pod["metadata"]["name"])
        return [pod["spec"]["containers"][0]["image"] + ("" if is_ready(pod) else "?") for pod in pods]

    await three.api.put(workload("StatefulSet", "db", replicas=3, updateStrategy={"rollingUpdate": {"partition": 1}}))
    await wait_for(by_ordinal, ["v1"] * 3)
    await three.set_image(STATEFUL_SETS, "db", "v2")
    await three.kubectl_rollout("status", "statefulset/db")
    assert await by_ordinal() == ["v1", "v2", "v2"]
    await three.api.patch(STATEFUL_SETS, "db", {"spec": {"updateStrategy": {"rollingUpdate": {"partition": 0}}}})
    await three.kubectl_rollout("status", "statefulset/db")
    assert await by_ordinal() == ["v2"] * 3

    await three.set_image(STATEFUL_SETS, "db", "bad")
    await wait_for(by_ordinal, ["v2", "v2", "bad?"])
    assert (await three.cluster_states("statefulset.apps-db")).count("Waiting") == 2
    await three.kubectl_rollout("undo", "statefulset/db")
    [member] = [three.members[name] for name, pod in await three.pods("db") if pod["metadata"]["name"] == "db-2"]

    async def image_in_member() -> str:
        return (await member.get(STATEFUL_SETS, "db"))["spec"]["template"]["spec"]["containers"][0]["image"]

    await wait_for(image_in_member, "v2")
    await member.delete(PODS, "db-2")  # as in one cluster, a Pod that is not ready blocks the set
    await three.kubectl_rollout("status", "statefulset/db")
    await wait_for(by_ordinal, ["v2"] * 3)


async def test_a_daemon_set_loses_one_pod_in_all_clusters_together(three: Fleet) -> None:
    await three.api.put(workload("DaemonSet", "agent"))
    await three.wait_images("agent", *everywhere("v1") * 2)
    await three.kubectl_rollout("status", "daemonset/agent")
    await three.set_image(DAEMON_SETS, "agent", "bad")
    await three.wait_images("agent", "east:bad", ready=False)
    await three.kubectl_rollout("undo", "daemonset/agent")
    await three.kubectl_rollout("status", "daemonset/agent")
    assert await three.images("agent", ready=True) == sorted(everywhere("v1") * 2)


async def test_stages_hold_a_secret_and_its_workload_until_approval(three: Fleet) -> None:
    def secret(password: str) -> dict[str, object]:
        metadata = {"name": "shop"}
        return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"password": password}}

    async def passwords() -> list[str]:
        copies = [await member.get(SECRETS, "shop") for member in three.members.values()]
        return [base64.b64decode(copy.get("data", {}).get("password", "")).decode() for copy in copies]

    async def snapshots() -> list[str]:
        return [name for name in await three.api.names(SECRETS) if "federation-revision" in name]

    policy = staged("shop", stage("canary", "west"), stage("production", "east", "north", approval="Manual"))
    pod = {"volumes": [{"name": "password", "secret": {"secretName": "shop"}}]}
    await three.api.put(policy, secret("old"), workload("Deployment", "shop", pod, replicas=3))
    await three.kubectl_rollout("status", "deployment/shop")
    await three.wait_phase("secret-shop", "Complete")
    changed = await three.stack.try_kubectl("patch", "secret/shop", "-p", '{"stringData": {"password": "new"}}')
    assert "Secret shop follows the stages of policy default/shop (canary, production)" in changed.stderr
    await three.set_image(DEPLOYMENTS, "shop", "v2")
    await three.wait_phase("secret-shop", "AwaitingApproval")
    waiting = await three.wait_phase("deployment.apps-shop", "AwaitingApproval")
    assert await passwords() == ["old", "old", "new"]
    assert await three.images("shop") == ["east:v1", "north:v1", "west:v2"]
    assert base64.b64encode(b"old").decode() not in json.dumps(await three.api.get(PLACEMENTS, "secret-shop"))

    for name in ("east", "north"):  # in pull mode and in push mode
        await three.members[name].delete(SECRETS, "shop")
    await wait_for(passwords, ["old", "old", "new"])

    assert waiting["message"] in await three.stack.kubectl("describe", "deployment/shop")
    stale = await three.stack.try_kubectl("annotate", "deployment/shop", f"{APPROVE}=production/0")
    assert f"is not for this rollout; use {waiting['message'].rpartition('=')[2]}" in stale.stderr
    deleted = await three.stack.try_kubectl("delete", "propagationpolicy/shop", "--dry-run=server")
    assert "the rollout of Deployment shop has not passed stage production" in deleted.stderr
    await three.stack.kubectl("annotate", "--overwrite", "deployment/shop", waiting["message"].split()[-1])
    await three.kubectl_rollout("status", "deployment/shop")
    assert (await passwords(), await three.images("shop", ready=True)) == (["new"] * 3, everywhere("v2"))
    await three.api.delete(SECRETS, "shop")
    await wait_for(snapshots, [])


async def test_a_pruned_secret_stays_and_a_stateful_set_moves_pod_by_pod(three: Fleet) -> None:
    def uses(name: str) -> dict[str, object]:
        return {"volumes": [{"name": "password", "secret": {"secretName": name}}]}

    async def copies() -> list[bool]:
        return ["first" in await member.names(SECRETS) for member in three.members.values()]

    async def holds(placement: str) -> list[str]:
        return [hold["phase"] for hold in holds_of(await three.api.get(PLACEMENTS, placement))]

    secrets = ({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}} for name in ("first", "second"))
    await three.api.put(*secrets, workload("StatefulSet", "queue", uses("first"), replicas=3))
    await three.wait_images("queue", *everywhere("v1"))
    change = {"metadata": {"annotations": {PAUSE: "true"}}, "spec": {"template": {"spec": uses("second")}}}
    await three.api.patch(STATEFUL_SETS, "queue", change)
    await three.api.delete(SECRETS, "first")
    await wait_for(lambda: holds("secret-first"), ["DeletionHeld"])

    selectors = [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "queue"}]
    spec = {"resourceSelectors": selectors, "placement": {"clusterAffinity": {"clusterNames": ["east"]}}}
    await three.api.put(staged("queue") | {"spec": spec})
    await three.wait_images("queue", *["east:v1"] * 3)
    await wait_for(lambda: holds("statefulset.apps-queue"), ["Paused"])
    assert await copies() == [True] * 3

    await three.api.patch(STATEFUL_SETS, "queue", {"metadata": {"annotations": {PAUSE: None}}})
    await wait_for(copies, [False] * 3)


@long_run
async def test_a_failing_stage_is_drained_and_rolled_back(three: Fleet) -> None:
    async def weights() -> dict[str, int | None]:
        records = ((await three.api.get(DNS_RECORD_SETS, "cart")).get("spec") or {}).get("records") or ()
        targets = [target for record in records for target in record["targets"] if "cluster" in target]
        return {target["cluster"]: target.get("weight") for target in targets}

    first = stage("canary", "north", soakSeconds=600, traffic={"drain": True, "drainSeconds": 1, "percent": 10})
    await three.api.put(staged("cart", first, progressDeadlineSeconds=20, onFailure="Rollback"))
    ports = {"type": "NodePort", "selector": {"app": "cart"}, "ports": [{"port": 80}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "cart"}, "spec": ports}
    await three.api.put(workload("Deployment", "cart", replicas=3), service)
    await three.kubectl_rollout("status", "deployment/cart")
    await wait_for(weights, dict.fromkeys(NAMES))

    await three.set_image(DEPLOYMENTS, "cart", "bad")
    await three.wait_images("cart", "north:bad", ready=False)
    assert "north" not in await weights()
    failed = await three.stack.try_kubectl("rollout", "status", "deployment/cart")
    assert (failed.returncode, "exceeded its progress deadline" in failed.stderr) == (1, True)
    rolled_back = await three.wait_phase("deployment.apps-cart", "RolledBack")
    assert "north did not become ready within 20 s" in rolled_back["message"]
    await three.wait_images("cart", *everywhere("v1"), ready=None)
    await wait_for(weights, dict.fromkeys(NAMES))

    await three.set_image(DEPLOYMENTS, "cart", "v2")
    await three.wait_phase("deployment.apps-cart", "Soaking")
    await wait_for(weights, {"east": 255, "north": 57, "west": 255})  # the canary has a tenth


def budget(name: str, **limit: int) -> dict[str, object]:
    spec = {"selector": {"matchLabels": {"app": name}}, **limit}
    return {"apiVersion": "policy/v1", "kind": BUDGETS.kind, "metadata": {"name": name}, "spec": spec}


@pytest.mark.parametrize("limit", [{"minAvailable": 2}, {"maxUnavailable": 1}], ids=str)
async def test_a_disruption_budget_allows_one_eviction_in_all_clusters_together(three: Fleet, limit) -> None:
    name = next(iter(limit)).lower()
    whole = {"currentHealthy": 3, "desiredHealthy": 2, "disruptionsAllowed": 1, "expectedPods": 3}

    async def allowed() -> list[int]:
        copies = [await member.get(BUDGETS, name) for member in three.members.values()]
        return sorted(copy.get("status", {}).get("disruptionsAllowed", 0) for copy in copies)

    async def status() -> dict[str, int]:
        reported = (await three.api.get(BUDGETS, name)).get("status", {})
        return {field: reported.get(field) for field in whole}

    await three.api.put(budget(name, **limit), workload("Deployment", name, replicas=3))
    await three.wait_images(name, *everywhere("v1"))
    await wait_for(allowed, [0, 0, 1])
    await wait_for(status, whole)


@long_run
async def test_concurrent_drains_in_all_clusters_finish(three: Fleet) -> None:
    await three.api.put(budget("drained", minAvailable=2), workload("Deployment", "drained", replicas=3))
    await three.wait_images("drained", *everywhere("v1"))
    left = dict(await three.pods("drained"))
    for name, pod in left.items():
        await three.members[name].patch(NODES, pod["spec"]["nodeName"], {"spec": {"unschedulable": True}})

    async def evicted_all() -> bool:
        for name, pod in list(left.items()):
            member, pod_name = three.members[name], pod["metadata"]["name"]
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod_name}}
            if error := (await member.send("POST", member.path(PODS, pod_name, "eviction"), eviction)).error:
                assert "disruption budget" in error
            else:
                await member.patch(NODES, left.pop(name)["spec"]["nodeName"], {"spec": {"unschedulable": False}})
        return not left

    await until(evicted_all, "every cluster has had its turn", 200, interval=1)


async def test_a_job_fails_when_the_failures_of_all_clusters_exceed_its_limit(three: Fleet) -> None:
    async def running_pods() -> dict[str, str]:
        pods = await three.pods("once")
        return {name: pod["metadata"]["name"] for name, pod in pods if pod["status"]["phase"] == "Running"}

    async def failures() -> list[str]:
        conditions = (await three.api.get(JOBS, "once"))["status"].get("conditions") or ()
        return [condition["reason"] for condition in conditions if condition["type"] == "Failed"]

    template = workload("Job", "once", {"restartPolicy": "Never"})["spec"]["template"]
    spec = {"parallelism": 3, "completions": 6, "backoffLimit": 1, "template": template}
    await three.api.put({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "once"}, "spec": spec})
    await three.wait_images("once", *everywhere("v1"))
    await three.api.patch(JOBS, "once", {"spec": {"parallelism": 6}})
    await three.wait_images("once", *everywhere("v1") * 2)
    pods = await running_pods()
    for name in ("east", "west"):
        await three.members[name].patch(PODS, pods[name], {"status": {"phase": "Failed"}}, subresource="status")
    await wait_for(failures, ["BackoffLimitExceeded"])
    assert await running_pods() == {}
