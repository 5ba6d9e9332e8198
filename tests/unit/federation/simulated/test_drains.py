"""The drain of the commands and the window, with real controllers and simulated nodes."""

import asyncio
import contextlib

import pytest

from cluster.api.resources import DEPLOYMENTS, NODES, PODS, named
from cluster.clock import monotonic
from cluster.machinery.objects import name_of
from cluster.maintenance.health import STABLE_SECONDS
from cluster.single_process.hollow.pod_status import RUN_SECONDS
from provisioner.actions.os_update.checks import SETTLE_SECONDS, ClusterChecks
from provisioner.errors import ProvisionError
from provisioner.operations import drain
from tests.federations.simulated.stack import real_member

JOBS, BUDGETS = named("jobs.batch"), named("poddisruptionbudgets.policy")
HOSTNAME = "kubernetes.io/hostname"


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

    async def pods(self, app):
        pods = (await self.api.list(PODS, label_selector=f"app={app}"))["items"]
        return {name_of(pod): pod["spec"].get("nodeName") for pod in pods}

    async def drain(self, seconds=20, **options):
        await drain.cordon(self.api, self.second, unschedulable=False)
        await drain.cordon(self.api, self.first)
        return await drain.drain(self.api, self.first, seconds, self.lines.append, **options)


@contextlib.asynccontextmanager
async def two_nodes():
    async with real_member(hollow_nodes=2) as api:
        await asyncio.sleep(5)
        site = Site(api, [name_of(node) for node in (await api.list(NODES))["items"]])
        await drain.cordon(api, site.second)
        await site.deploy("bystander")
        await asyncio.sleep(3)
        yield site


async def test_a_successor_that_tolerates_the_cordon_stays_and_budgeted_pods_go_in_turns(stack):
    async with two_nodes() as site:
        await site.deploy("tolerant", nodeSelector={HOSTNAME: site.first}, tolerations=[{"operator": "Exists"}])
        await site.deploy("web", 3, budget={"maxUnavailable": 1})
        await asyncio.sleep(5)
        before = await site.pods("tolerant")

        await site.drain()

        await asyncio.sleep(3)
        [(successor, node)] = (await site.pods("tolerant")).items()
        assert (successor in before, node) == (False, site.first)
        assert {*(await site.pods("web")).values(), *(await site.pods("bystander")).values()} == {site.second}


@pytest.mark.parametrize("obstacle", ["budget", "selector", "volume", "no room"])
async def test_a_drain_that_cannot_finish_stops_nothing_that_lacks_a_budget(stack, obstacle):
    async with two_nodes() as site:
        pod = {"nodeSelector": {HOSTNAME: site.first}} if obstacle == "selector" else {}
        if obstacle == "volume":
            here = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [site.first]}]}
            shared = {"accessModes": ["ReadWriteMany"], "storageClassName": "manual"}
            volume = {"capacity": {"storage": "1Gi"}, "local": {"path": "/data"}, **shared}
            volume["nodeAffinity"] = {"required": {"nodeSelectorTerms": [here]}}
            await site.api.create(named("persistentvolumes"), {"metadata": {"name": "data"}, "spec": volume})
            claim = {"resources": {"requests": {"storage": "1Gi"}}, "volumeName": "data", **shared}
            await site.create(named("persistentvolumeclaims"), "data", claim)
            pod = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}
        await site.deploy("db", 2, budget={"minAvailable": 2 if obstacle == "budget" else 1}, **pod)
        await asyncio.sleep(20)
        before = await site.pods("db"), await site.pods("bystander")
        if obstacle == "no room":
            await site.api.patch(NODES, site.second, {"spec": {"taints": [{"key": "full", "effect": "NoSchedule"}]}})

        with pytest.raises(ProvisionError, match="disruption budget") as failure:
            await site.drain()

        assert await site.pods("bystander") == before[1]
        is_foreseen = obstacle != "no room"
        assert len((await site.pods("db")).keys() & before[0].keys()) == (2 if is_foreseen else 1)
        assert ("none of its Pods was evicted" in failure.value.what) == is_foreseen


@pytest.mark.parametrize("evicts", [True, False], ids=["one of two nodes", "only node"])
async def test_jobs_get_a_bounded_time_and_those_that_are_ended_are_named(stack, evicts):
    async with two_nodes() as site:
        await site.run_job("short", 20)
        await site.run_job("endless", "forever")
        await asyncio.sleep(3)
        before = await site.pods("bystander")

        draining = asyncio.create_task(site.drain(30, evicts=evicts))
        await asyncio.sleep(25)
        assert await site.pods("bystander") == before

        assert await draining == ["default/endless"]
        assert (await site.api.get(JOBS, "short", namespace="default"))["status"]["succeeded"] == 1
        assert "Job default/endless" in site.lines[-1]


async def test_the_next_host_waits_for_applications_except_those_that_were_broken_before(stack):
    async with two_nodes() as site:
        await site.deploy("broken", nodeSelector={HOSTNAME: "missing"})
        await site.deploy("db", nodeSelector={HOSTNAME: site.first})
        checks = ClusterChecks(site.api, site.lines.append, is_resumed=False)
        await checks.wait_until_ready()
        assert site.lines[-1].startswith("warning: Deployment default/broken has 0 of 1")
        await site.drain()

        checking = asyncio.create_task(checks.wait_until_ready(after=site.first))
        await asyncio.sleep(SETTLE_SECONDS + STABLE_SECONDS)
        assert "Deployment default/db has 0 of 1" in site.lines[-1]
        await drain.cordon(site.api, site.first, unschedulable=False)
        uncordoned = monotonic()

        await checking
        assert monotonic() - uncordoned >= STABLE_SECONDS  # in virtual time
