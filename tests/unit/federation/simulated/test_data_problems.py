"""The problems of a claim reach the list of a real control plane, which accepts their remedies."""

import asyncio
import datetime as dt
import json
import shlex

from cluster.api.resources import NODES, PODS
from cluster.api.storage.volume_problems import ANNOTATION, Reason, VolumeProblem, annotation_for
from cluster.controller_manager.problems.data.disks import CLASSES
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.data.kinds import EXCLUDE
from cluster.notifications.listing import read_problems
from provisioner.actions.status.problems import annotate
from tests.federations.simulated.stack import real_member

SIZE = {"storage": "1Gi"}


async def add(cluster, resource, name, **fields):
    metadata = {"name": name, **({"namespace": "default"} if resource.namespaced else {})}
    return await cluster.create(
        resource, {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}
    )


async def listed(cluster, reason):
    return [problem for problem in (await read_problems(cluster)).problems if problem.reason == reason]


async def test_a_drivers_claim_without_a_backup_or_room_is_listed_until_that_is_settled(stack):
    async with real_member(hollow_nodes=0) as cluster:
        shared = {"accessModes": ["ReadWriteOnce"], "storageClassName": "disk"}
        await add(cluster, CLASSES, "disk", provisioner="example.com", allowVolumeExpansion=True)
        driver = {"driver": "example.com", "volumeHandle": "1"}
        await add(cluster, VOLUMES, "pv", spec={**shared, "capacity": SIZE, "csi": driver})
        await add(cluster, CLAIMS, "db", spec={**shared, "resources": {"requests": SIZE}})
        await asyncio.sleep(55)

        [problem] = await listed(cluster, "NoBackup")
        await annotate(cluster, problem, dt.date(2999, 1, 1))
        assert [each.acknowledged for each in await listed(cluster, "NoBackup")] == ["2999-01-01"]
        await cluster.patch(CLAIMS, "db", {"metadata": {"labels": {EXCLUDE: "true"}}}, namespace="default")

        await add(cluster, NODES, "n1")
        volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "db"}}]
        containers = [{"name": "db", "image": "db"}]
        await add(cluster, PODS, "db", spec={"nodeName": "n1", "containers": containers, "volumes": volumes})
        report = VolumeProblem(Reason.VOLUME_FILLING_UP, "it is full", "pv", True, "default/db", 2**30)
        await cluster.patch(NODES, "n1", {"metadata": {"annotations": {ANNOTATION: annotation_for([report], {})}}})
        await asyncio.sleep(5)

        assert await listed(cluster, "NoBackup") == []
        [problem] = await listed(cluster, "KubePersistentVolumeFillingUp")
        *_, namespace, name, _, patch = shlex.split(problem.command)
        enlarged = await cluster.patch(CLAIMS, name, json.loads(patch), namespace=namespace)
        assert enlarged["spec"]["resources"]["requests"] == {"storage": "1536Mi"}
