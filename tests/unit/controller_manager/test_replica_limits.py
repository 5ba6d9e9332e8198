"""The remedies in "Limits" of docs/applications/replicated-volumes.md bring the Pods back."""

import pytest

from cluster.api.resources import DEPLOYMENTS, NODES, PODS
from cluster.api.storage.replicas import Reason, survival_of
from cluster.data.kinds import CLAIMS
from cluster.machinery.objects import is_ready, labels_of
from cluster.machinery.tolerations import OUT_OF_SERVICE
from tests.replicas import simulation
from tests.replicas.stories import Cluster, run
from tests.replicas.worlds import NAMESPACE, Shape, World, application, workload

WORLD = World(4, 3)
*MASTERS, WORKER = WORLD.names


@pytest.fixture(autouse=True)
def _no_application(monkeypatch):
    monkeypatch.setattr(simulation, "application", lambda *_: ())


def deploy(cluster: Cluster, name: str, *claims: str) -> None:
    spec = workload(name, 1, volumes=[{"name": each, "persistentVolumeClaim": {"claimName": each}} for each in claims])
    spec["template"]["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "10"}}
    cluster.create(DEPLOYMENTS, name, spec)


def remove(cluster: Cluster, name: str) -> None:
    cluster.plane.delete(DEPLOYMENTS, cluster.member.get(DEPLOYMENTS, name, NAMESPACE))
    for pod in cluster.member.objects(PODS):
        if labels_of(pod)["app"] == name:
            cluster.plane.delete(PODS, pod, force=True)


def reasons(cluster: Cluster) -> set[str]:
    return {survival.reason if survival else "" for survival in map(survival_of, cluster.claims())}


def survivors(cluster: Cluster) -> set[str]:
    pods = cluster.member.objects(PODS)
    return {labels_of(pod)["app"] for pod in pods if is_ready(pod) and pod["spec"]["nodeName"] != WORKER}


async def start_on_worker(cluster: Cluster) -> None:
    """Start the applications a and b, each with a claim."""
    await cluster.until(lambda: cluster.member.get(NODES, WORKER))
    for node in MASTERS:
        cluster.plane.cordon(node)
    _, _, claim = next(application(Shape.SHARED))
    for name in ("a", "b"):
        cluster.create(CLAIMS, name, claim)
        deploy(cluster, name, name)
    await cluster.until(lambda: len(cluster.records()) == 2)
    for node in MASTERS:
        cluster.plane.cordon(node, on=False)
    await cluster.until(lambda: reasons(cluster) == {Reason.REPLICATED})


@pytest.mark.parametrize(("delay", "needs_taint"), [(0, True), (10, False)])
def test_claims_that_a_pod_has_joined_on_a_dead_node_continue_with_pods_of_their_own(tmp_path, delay, needs_taint):
    """While the node still counts as alive, the joined claims lose their terms, because they have no common replica."""

    async def story(cluster):
        await start_on_worker(cluster)
        cluster.set_power(WORKER, on=False)
        await cluster.wait(delay)
        remove(cluster, "b")
        deploy(cluster, "both", "a", "b")
        await cluster.wait(60)
        assert reasons(cluster) == {Reason.WAITING_FOR_NODE}

        remove(cluster, "both")
        deploy(cluster, "b", "b")
        if needs_taint:
            await cluster.until(lambda: all(":fencing`" in survival_of(each).message for each in cluster.claims()))
            cluster.plane.taint(WORKER, OUT_OF_SERVICE, "NoExecute")
        await cluster.until(lambda: survivors(cluster) == {"a", "b"})

    run(story, tmp_path, WORLD)
