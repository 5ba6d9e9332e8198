"""Rollouts, disruption budgets and Job limits across three members, driven with kubectl."""

import base64
import json
from collections.abc import Iterator

import pytest

from cluster.api import resources
from federation.api.resources import DNS_RECORD_SETS
from tests.integration.federation.processes import NEEDS_KUBECTL
from tests.integration.federation.rollout_fleet import NAMES, Fleet, fleet, is_ready, stage, staged, workload
from tests.long_runs import long_run
from tests.waiting import eventually

pytestmark = [NEEDS_KUBECTL, pytest.mark.timeout(240)]
ONE_AT_A_TIME = {"rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}}
BUDGETS, JOBS = resources.named("poddisruptionbudgets.policy"), resources.named("jobs.batch")


@pytest.fixture(scope="module")
def three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    with fleet(tmp_path_factory.mktemp("home")) as running:
        yield running


def everywhere(image: str) -> list[str]:
    return [f"{name}:{image}" for name in NAMES]


def test_a_bad_image_stops_at_one_pod_and_undo_restores_it(three: Fleet) -> None:
    three.apply(workload("Deployment", "web", replicas=3, strategy=ONE_AT_A_TIME))
    three.api.did("rollout", "status", "deployment/web")
    three.set_image("deployment/web", "bad")
    three.wait_images("web", "east:bad", ready=False)
    waiting = "1 out of 3 new replicas have been updated"
    eventually(lambda: waiting in three.api.did("rollout", "status", "deployment/web", "--watch=false"), waiting)

    # Clusters that are held back scale and are repaired at their own revision.
    three.api.did("scale", "deployment/web", "--replicas=6")
    three.members["west"].did("delete", "deployment/web")
    three.wait_images("web", "north:v1", "north:v1", "west:v1", "west:v1")
    three.api.did("scale", "deployment/web", "--replicas=3")

    assert three.api.did("rollout", "history", "deployment/web").split()[3::2] == ["1", "2"]
    three.api.did("rollout", "undo", "deployment/web")
    three.api.did("rollout", "status", "deployment/web")
    three.wait_images("web", *everywhere("v1"), ready=None)
    assert three.api.did("rollout", "history", "deployment/web").split()[3::2] == ["2", "3"]

    three.api.did("rollout", "pause", "deployment/web")
    three.set_image("deployment/web", "v2")
    eventually(lambda: {one["state"] for one in three.rollout("deployment.apps-web")["clusters"]} == {"Waiting"})
    assert three.images("web") == everywhere("v1")
    three.api.did("rollout", "resume", "deployment/web")
    three.api.did("rollout", "status", "deployment/web")
    assert three.images("web") == everywhere("v2")
    three.api.did("rollout", "status", "deployment/web", "--revision=4")


def test_a_stateful_set_keeps_its_order_and_partition(three: Fleet) -> None:
    def by_ordinal() -> list[str]:
        pods = sorted((pod for _, pod in three.pods("db")), key=lambda pod: pod["metadata"]["name"])
        return [pod["spec"]["containers"][0]["image"] + ("" if is_ready(pod) else "?") for pod in pods]

    three.apply(workload("StatefulSet", "db", replicas=3, updateStrategy={"rollingUpdate": {"partition": 1}}))
    eventually(lambda: by_ordinal() == ["v1"] * 3)
    three.set_image("statefulset/db", "v2")
    three.api.did("rollout", "status", "statefulset/db")
    assert by_ordinal() == ["v1", "v2", "v2"]
    three.api.did("patch", "statefulset/db", "-p", '{"spec":{"updateStrategy":{"rollingUpdate":{"partition":0}}}}')
    three.api.did("rollout", "status", "statefulset/db")
    assert by_ordinal() == ["v2"] * 3

    three.set_image("statefulset/db", "bad")
    eventually(lambda: by_ordinal() == ["v2", "v2", "bad?"], "only the highest ordinal has the bad image")
    assert [one["state"] for one in three.rollout("statefulset.apps-db")["clusters"]].count("Waiting") == 2
    three.api.did("rollout", "undo", "statefulset/db")
    [cluster] = [name for name, pod in three.pods("db") if pod["metadata"]["name"] == "db-2"]
    eventually(lambda: "bad" not in three.members[cluster].did("get", "statefulset/db", "-o=jsonpath={..image}"))
    three.members[cluster].did("delete", "pod/db-2")  # as in one cluster, a Pod that is not ready blocks the set
    three.api.did("rollout", "status", "statefulset/db")
    eventually(lambda: by_ordinal() == ["v2"] * 3)


def test_a_daemon_set_loses_one_pod_in_all_clusters_together(three: Fleet) -> None:
    three.apply(workload("DaemonSet", "agent"))
    three.wait_images("agent", *everywhere("v1") * 2)
    three.api.did("rollout", "status", "daemonset/agent")
    three.set_image("daemonset/agent", "bad")
    three.wait_images("agent", "east:bad", ready=False)
    three.api.did("rollout", "undo", "daemonset/agent")
    three.api.did("rollout", "status", "daemonset/agent")
    assert three.images("agent", ready=True) == sorted(everywhere("v1") * 2)


def test_stages_hold_a_secret_and_its_workload_until_approval(three: Fleet) -> None:
    def secret(password: str) -> dict[str, object]:
        return {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "shop"},
            "stringData": {"password": password},
        }

    def passwords() -> list[str]:
        found = (three.read(name, resources.SECRETS, "shop").get("data") or {} for name in NAMES)
        return [base64.b64decode(one.get("password", "")).decode() for one in found]

    def snapshots() -> list[str]:
        return [one for one in three.api.did("get", "secrets", "-o=name").split() if "federation-revision" in one]

    three.apply(staged("shop", stage("canary", "west"), stage("production", "east", "north", approval="Manual")))
    pod = {"volumes": [{"name": "password", "secret": {"secretName": "shop"}}]}
    three.apply(secret("old"), workload("Deployment", "shop", pod, replicas=3))
    three.api.did("rollout", "status", "deployment/shop")
    three.wait_phase("secret-shop", "Complete")
    three.apply(secret("new"))
    three.set_image("deployment/shop", "v2")
    three.wait_phase("secret-shop", "AwaitingApproval")
    waiting = three.wait_phase("deployment.apps-shop", "AwaitingApproval")
    assert (passwords(), three.images("shop")) == (["old", "old", "new"], ["east:v1", "north:v1", "west:v2"])
    assert base64.b64encode(b"old").decode() not in three.api.did("get", "placement/secret-shop", "-o=json")

    for name in ("east", "north"):  # in pull mode and in push mode
        three.members[name].did("delete", "secret/shop")
    eventually(lambda: passwords() == ["old", "old", "new"], "the old Secret is restored")

    assert waiting["message"] in three.api.did("describe", "deployment/shop")
    three.api.did("annotate", "deployment/shop", waiting["message"].split()[-1])
    three.api.did("rollout", "status", "deployment/shop")
    assert (passwords(), three.images("shop", ready=True)) == (["new"] * 3, everywhere("v2"))
    three.api.did("delete", "secret/shop")
    eventually(lambda: not snapshots(), "the snapshots are deleted with the Secret")


@long_run
def test_a_failing_stage_is_drained_and_rolled_back(three: Fleet) -> None:
    def answers() -> dict[str, int | None]:
        records = (three.read("", DNS_RECORD_SETS, "cart").get("spec") or {}).get("records") or ()
        return {
            one["cluster"]: one.get("weight") for record in records for one in record["targets"] if "cluster" in one
        }

    first = stage("canary", "north", soakSeconds=600, traffic={"drain": True, "drainSeconds": 1, "percent": 10})
    three.apply(staged("cart", first, progressDeadlineSeconds=20, onFailure="Rollback"))
    ports = {"type": "NodePort", "selector": {"app": "cart"}, "ports": [{"port": 80}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "cart"}, "spec": ports}
    three.apply(workload("Deployment", "cart", replicas=3), service)
    three.api.did("rollout", "status", "deployment/cart")
    eventually(lambda: answers() == dict.fromkeys(NAMES), "all clusters are in the answers")

    three.set_image("deployment/cart", "bad")
    three.wait_images("cart", "north:bad", ready=False)
    assert "north" not in answers()
    failed = three.api.kubectl("rollout", "status", "deployment/cart")
    assert (failed.returncode, "exceeded its progress deadline" in failed.stderr) == (1, True)
    assert "north did not become ready within 20 s" in three.wait_phase("deployment.apps-cart", "RolledBack")["message"]
    three.wait_images("cart", *everywhere("v1"), ready=None)
    eventually(lambda: answers() == dict.fromkeys(NAMES), "the cluster is back in the answers")

    three.set_image("deployment/cart", "v2")
    three.wait_phase("deployment.apps-cart", "Soaking")
    eventually(lambda: answers() == {"east": 255, "north": 57, "west": 255}, "the canary has a tenth of the weights")


def evict(three: Fleet, cluster: str, pod: str) -> bool:
    eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
    path = f"/api/v1/namespaces/default/pods/{pod}/eviction"
    done = three.members[cluster].kubectl("create", "--raw", path, "-f", "-", stdin=eviction)
    assert done.returncode == 0 or "disruption budget" in done.stderr, done.stderr
    return done.returncode == 0


@pytest.mark.parametrize("limit", [{"minAvailable": 2}, pytest.param({"maxUnavailable": 1}, marks=long_run)], ids=str)
def test_a_disruption_budget_allows_one_eviction_in_all_clusters_together(three: Fleet, limit: dict[str, int]) -> None:
    name = next(iter(limit)).lower()

    def allowed() -> list[int]:
        return [(three.read(one, BUDGETS, name).get("status") or {}).get("disruptionsAllowed", 0) for one in NAMES]

    spec = {"selector": {"matchLabels": {"app": name}}, **limit}
    budget = {"apiVersion": "policy/v1", "kind": BUDGETS.kind, "metadata": {"name": name}, "spec": spec}
    three.apply(budget, workload("Deployment", name, replicas=3))
    three.wait_images(name, *everywhere("v1"))
    eventually(lambda: sorted(allowed()) == [0, 0, 1], "one cluster may evict")
    whole = {"currentHealthy": 3, "desiredHealthy": 2, "disruptionsAllowed": 1, "expectedPods": 3}
    eventually(lambda: whole.items() <= three.read("", BUDGETS, name).get("status", {}).items(), "the whole's status")


@long_run
def test_concurrent_drains_in_all_clusters_finish(three: Fleet) -> None:
    spec = {"selector": {"matchLabels": {"app": "drained"}}, "minAvailable": 2}
    budget = {"apiVersion": "policy/v1", "kind": BUDGETS.kind, "metadata": {"name": "drained"}, "spec": spec}
    three.apply(budget, workload("Deployment", "drained", replicas=3))
    three.wait_images("drained", *everywhere("v1"))
    left = dict(three.pods("drained"))
    for name, pod in left.items():
        three.members[name].did("cordon", pod["spec"]["nodeName"])

    def evicted_all() -> bool:
        for name in [name for name, pod in left.items() if evict(three, name, pod["metadata"]["name"])]:
            three.members[name].did("uncordon", left.pop(name)["spec"]["nodeName"])
        return not left

    eventually(evicted_all, "every cluster has had its turn", timeout=200)


@long_run
def test_a_job_fails_when_the_failures_of_all_clusters_exceed_its_limit(three: Fleet) -> None:
    def fail_pod_in(cluster: str) -> None:
        pod = next(pod for name, pod in three.pods("once") if name == cluster and pod["status"]["phase"] == "Running")
        failed = '{"status":{"phase":"Failed"}}'
        three.members[cluster].did("patch", "pod", pod["metadata"]["name"], "--subresource=status", "-p", failed)

    template = workload("Job", "once", {"restartPolicy": "Never"})["spec"]["template"]
    spec = {"parallelism": 3, "completions": 6, "backoffLimit": 1, "template": template}
    three.apply({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "once"}, "spec": spec})
    three.wait_images("once", *everywhere("v1"))
    three.api.did("patch", "job/once", "-p", '{"spec":{"parallelism":6}}')
    three.wait_images("once", *everywhere("v1") * 2)
    fail_pod_in("east")
    fail_pod_in("west")
    three.api.did("wait", "--for=condition=Failed", "job/once", "--timeout=35s")
    assert three.read("", JOBS, "once")["status"]["conditions"][-1]["reason"] == "BackoffLimitExceeded"
    assert [name for name, pod in three.pods("once") if pod["status"]["phase"] == "Running"] == []
