"""A real control plane with two simulated nodes, of which a test drains the first."""

import asyncio
import contextlib

from cluster.api.resources import DEPLOYMENTS, NODES, PODS, named
from cluster.machinery.objects import name_of
from cluster.single_process.hollow.pod_status import RUN_SECONDS
from provisioner.operations import drain
from tests.federations.simulated.stack import real_member

JOBS, BUDGETS = named("jobs.batch"), named("poddisruptionbudgets.policy")


class Site:
    """The second node is cordoned until the drain, so that all Pods begin on the first."""

    def __init__(self, api, names):
        self.api, (self.first, self.second), self.lines = api, names, []

    async def create(self, resource, name, spec):
        await self.api.create(resource, {"metadata": {"name": name}, "spec": spec}, namespace="default")

    async def deploy(self, name, replicas=1, *, budget=None, **pod):
        selector, pod = {"matchLabels": {"app": name}}, {"containers": [{"name": name, "image": name}], **pod}
        template = {"metadata": {"labels": {"app": name}}, "spec": pod}
        await self.create(DEPLOYMENTS, name, {"replicas": replicas, "selector": selector, "template": template})
        if budget:
            await self.create(BUDGETS, name, {"selector": selector, **budget})

    async def run_job(self, name, seconds):
        pod = {"restartPolicy": "Never", "containers": [{"name": name, "image": name}]}
        template = {"metadata": {"annotations": {RUN_SECONDS: str(seconds)}}, "spec": pod}
        await self.create(JOBS, name, {"backoffLimit": 0, "template": template})

    async def run_pod(self, name, metadata=None, **pod):
        spec = {"nodeName": self.first, "containers": [{"name": name, "image": name}], **pod}
        metadata = {"name": name, "labels": {"app": name}, **(metadata or {})}
        await self.api.create(PODS, {"metadata": metadata, "spec": spec}, namespace="default")

    async def claim(self, name, **source):
        """Create a bound claim, and return the `volumes` of a Pod that uses it."""
        shared = {"accessModes": ["ReadWriteMany"], "storageClassName": "manual"}
        volume = {"metadata": {"name": name}, "spec": {"capacity": {"storage": "1Gi"}, **shared, **source}}
        await self.api.create(named("persistentvolumes"), volume)
        claim = {"resources": {"requests": {"storage": "1Gi"}}, "volumeName": name, **shared}
        await self.create(named("persistentvolumeclaims"), name, claim)
        return [{"name": name, "persistentVolumeClaim": {"claimName": name}}]

    async def pods(self, app):
        pods = (await self.api.list(PODS, label_selector=f"app={app}"))["items"]
        return {name_of(pod): pod["spec"].get("nodeName") for pod in pods}

    async def drain(self, seconds=20, **options):
        await drain.cordon(self.api, self.second, unschedulable=False)
        await drain.cordon(self.api, self.first)
        return await drain.drain(self.api, self.first, seconds, self.lines.append, **options)


@contextlib.asynccontextmanager
async def two_nodes(**settings):
    async with real_member(hollow_nodes=2, **settings) as api:
        await asyncio.sleep(5)
        site = Site(api, [name_of(node) for node in (await api.list(NODES))["items"]])
        await drain.cordon(api, site.second)
        await site.deploy("bystander")
        await asyncio.sleep(3)
        yield site
