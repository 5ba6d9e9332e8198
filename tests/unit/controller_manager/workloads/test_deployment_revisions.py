"""Deployment rollbacks, and Deployments that change faster than they can roll out."""

import asyncio
import random
from collections.abc import Callable

import pytest

from cluster.api import resources
from cluster.controller_manager.workloads.deployment_revisions import HISTORY_LENGTH, ROLLBACK_TO, append_history
from cluster.machinery.objects import Object
from tests.fakes import virtual_time
from tests.fakes.controller_stories import image, workload
from tests.fakes.controller_world import managed, settle
from tests.fakes.hollow_cluster import HollowCluster
from tests.fakes.memory_api import Faults, MemoryApi

DEPLOYMENTS = resources.DEPLOYMENTS
CONTROLLERS = "deployment-controller,replicaset-controller,garbage-collector-controller"
CAUSE = "kubernetes.io/change-cause"


def test_revision_history_annotation_is_bounded() -> None:
    history = ""
    for revision in range(1, 1000):
        history = append_history(history, str(revision))

    assert len(history) <= HISTORY_LENGTH
    assert history.endswith(",998,999")


@pytest.mark.parametrize(
    ("asked", "template", "cause", "told"),
    [
        ("0", "v2", "second", "DeploymentRollback"),
        ("1", "v1", "first", "DeploymentRollback"),
        ("3", "v3", "third", "DeploymentRollbackTemplateUnchanged"),
        ("7", "v3", "third", "DeploymentRollbackRevisionNotFound"),
    ],
)
def test_rollback_annotation_restores_an_earlier_revision(asked: str, template: str, cause: str, told: str) -> None:
    async def play() -> tuple[Object, list[str]]:
        api = MemoryApi()
        await HollowCluster(api).start()
        async with managed(api, CONTROLLERS):
            first = workload("web")
            first["metadata"]["annotations"] = {CAUSE: "first"}
            await api.create(DEPLOYMENTS, first)
            for version, why in (("v2", "second"), ("v3", "third")):
                await asyncio.sleep(60)
                await api.patch(DEPLOYMENTS, "default", "web", {"metadata": {"annotations": {CAUSE: why}}})
                await image(api, DEPLOYMENTS, "web", version)
            await asyncio.sleep(60)
            await api.patch(DEPLOYMENTS, "default", "web", {"metadata": {"annotations": {ROLLBACK_TO: asked}}})
            await settle(api)
        stored = api.get(DEPLOYMENTS, "default", "web")
        assert stored is not None
        return stored, [event["reason"] for event in api.list(resources.EVENTS)]

    deployment, reasons = virtual_time.run(play())

    assert deployment["spec"]["template"]["spec"]["containers"][0]["image"] == template
    assert deployment["metadata"]["annotations"][CAUSE] == cause
    assert ROLLBACK_TO not in deployment["metadata"]["annotations"]
    assert told in reasons


@pytest.mark.parametrize("seed", [4, 9])
def test_constantly_changed_deployment_eventually_completes(seed: int) -> None:
    chance = random.Random(seed)

    def scale(deployment: Object) -> None:
        count = deployment["spec"]["replicas"] + chance.choice([-1, 0, 1])
        deployment["spec"]["replicas"] = max(count, 1)

    def roll_out(deployment: Object) -> None:
        name = f"A{chance.randrange(10**6)}"
        deployment["spec"]["template"]["spec"]["containers"][0].setdefault("env", []).append({"name": name})
        scale(deployment)

    def roll_back(deployment: Object) -> None:
        deployment["metadata"].setdefault("annotations", {})[ROLLBACK_TO] = "0"

    def pause_or_resume(deployment: Object) -> None:
        deployment["spec"]["paused"] = not deployment["spec"].get("paused")
        scale(deployment)

    async def delete_some(api: MemoryApi) -> None:
        for pod in api.list(resources.PODS):
            if chance.random() < 0.5:
                await api.delete(resources.PODS, "default", pod["metadata"]["name"])

    async def change(api: MemoryApi, how: Callable[[Object], None]) -> None:
        async def make(old: Object) -> Object:
            how(old)
            return old

        await api.change(DEPLOYMENTS, "default", "web", make)

    async def play() -> Object:
        api = MemoryApi()
        await HollowCluster(api, delay=1).start()
        async with managed(api, CONTROLLERS, Faults(seed, delay=1.0)):
            await api.create(DEPLOYMENTS, workload("web", replicas=6, revisionHistoryLimit=2))
            for _ in range(20):
                await asyncio.sleep(chance.uniform(0, 10))
                how = chance.choice([scale, roll_out, roll_back, pause_or_resume, None])
                await (delete_some(api) if how is None else change(api, how))
            await change(api, lambda deployment: deployment["spec"].update(paused=False))
            await settle(api)
        stored = api.get(DEPLOYMENTS, "default", "web")
        assert stored is not None
        return stored

    deployment = virtual_time.run(play())

    status, replicas = deployment["status"], deployment["spec"]["replicas"]
    assert {status[count] for count in ("replicas", "updatedReplicas", "availableReplicas")} == {replicas}
    assert status["observedGeneration"] == deployment["metadata"]["generation"]
    assert {c["type"]: c["reason"] for c in status["conditions"]}["Progressing"] == "NewReplicaSetAvailable"
    assert ROLLBACK_TO not in deployment["metadata"]["annotations"]
