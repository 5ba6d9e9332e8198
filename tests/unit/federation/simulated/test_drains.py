"""The drain of the commands and the window, with real controllers and simulated nodes."""

import asyncio
import contextlib

import pytest

from cluster.api.resources import CONFIG_MAPS, NODES, PODS
from cluster.clock import monotonic
from cluster.data.kinds import SESSION
from cluster.machinery.objects import annotations_of
from cluster.machinery.status_errors import ServiceUnavailable
from cluster.maintenance import cordons
from cluster.maintenance.drain_rules import Losses
from cluster.maintenance.health import STABLE_SECONDS
from cluster.single_process.hollow.pod_status import RUN_SECONDS
from inventory.pools.model import POOL_LABEL
from provisioner.actions.os_update.checks import SETTLE_SECONDS, ClusterChecks
from provisioner.errors import ProvisionError
from provisioner.operations import drain
from tests.federations.simulated.drained_nodes import BUDGETS, JOBS, two_nodes

HOSTNAME = "kubernetes.io/hostname"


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


@pytest.mark.parametrize("obstacle", ["budget", "selector", "affinity", "volume", "taint", "pool may grow"])
async def test_a_drain_that_cannot_finish_stops_nothing_that_lacks_a_budget(stack, obstacle):
    async with two_nodes() as site:
        pod = {"nodeSelector": {HOSTNAME: site.first}} if obstacle == "selector" else {}
        here = {
            "nodeSelectorTerms": [{"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [site.first]}]}]
        }
        if obstacle == "affinity":
            pod = {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": here}}}
        if obstacle == "volume":
            pod = {"volumes": await site.claim("data", local={"path": "/data"}, nodeAffinity={"required": here})}
        await site.deploy("db", 2, budget={"minAvailable": 2 if obstacle == "budget" else 1}, **pod)
        await asyncio.sleep(20)
        before = await site.pods("db"), await site.pods("bystander")
        if obstacle == "pool may grow":
            await site.api.patch(NODES, site.first, {"metadata": {"labels": {POOL_LABEL: "web"}}})
        if obstacle in ("taint", "pool may grow"):
            await site.api.patch(NODES, site.second, {"spec": {"taints": [{"key": "full", "effect": "NoSchedule"}]}})

        with pytest.raises(ProvisionError, match="disruption budget") as failure:
            await site.drain()

        assert await site.pods("bystander") == before[1]
        is_foreseen = obstacle != "pool may grow"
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

        assert await draining == Losses(jobs=("default/endless",))
        assert (await site.api.get(JOBS, "short", namespace="default"))["status"]["succeeded"] == 1
        assert "Job default/endless" in site.lines[-1]


async def test_other_pods_that_run_to_completion_get_that_time_and_those_without_a_successor_are_named(stack):
    async with two_nodes() as site:
        await site.run_pod("build", {"annotations": {RUN_SECONDS: "20"}}, restartPolicy="Never")
        forever = {"annotations": {RUN_SECONDS: "forever"}}
        await site.run_pod("backup", {**forever, "labels": {SESSION: "nightly"}}, restartPolicy="Never")
        await site.run_pod("bare")
        await asyncio.sleep(3)

        losses = await site.drain(60)

        assert site.lines[0].endswith("because Pod default/build is still running")
        assert (await site.api.get(PODS, "build", namespace="default"))["status"]["phase"] == "Succeeded"
        assert "default/bare" in losses.pods
        assert "default/build" not in losses.pods


async def test_a_storage_engine_goes_after_the_pods_that_use_its_volumes_and_before_all_others(stack):
    async with two_nodes() as site:
        owner = await site.api.create(CONFIG_MAPS, {"metadata": {"name": "engine"}}, namespace="default")
        owners = [{"apiVersion": "v1", "kind": "ConfigMap", "name": "engine", "uid": owner["metadata"]["uid"]}]
        devices = [{"name": "devices", "hostPath": {"path": "/dev"}}]
        metadata = {"ownerReferences": [owners[0] | {"controller": True}], "annotations": {RUN_SECONDS: "forever"}}
        server = {"name": "engine", "image": "engine", "livenessProbe": {"tcpSocket": {"port": 8500}}}
        await site.run_pod("engine", metadata, containers=[server], volumes=devices, restartPolicy="Never")
        await site.create(BUDGETS, "engine", {"selector": {"matchLabels": {"app": "engine"}}, "minAvailable": 1})
        await site.deploy("db", volumes=await site.claim("data", nfs={"server": "storage", "path": "/"}))
        await asyncio.sleep(20)

        draining = asyncio.create_task(site.drain(60))
        await asyncio.sleep(30)
        places = [[*(await site.pods(app)).values()] for app in ("db", "engine", "bystander")]
        assert places == [[site.second], [site.first], [site.first]]
        await site.api.delete(BUDGETS, "engine", namespace="default")

        assert await draining == Losses()
        assert not await site.pods("engine")


@pytest.mark.parametrize("seconds", [10, 30], ids=["short", "too long"])
async def test_a_drain_outlasts_an_outage_of_the_api(stack, seconds):
    async with two_nodes() as site:
        back = monotonic() + seconds

        async def ask_api():
            if monotonic() < back:
                raise ServiceUnavailable("the API server restarts")

        with pytest.raises(ServiceUnavailable) if seconds > 20 else contextlib.nullcontext():
            await site.drain(20, before_each_step=ask_api)

        assert (site.first in (await site.pods("bystander")).values()) == (seconds > 20)


async def test_a_cordon_that_a_person_has_undone_leaves_no_mark_on_their_next_one(stack):
    async with two_nodes() as site:
        await cordons.cordon_for(site.api, site.first, cordons.FOR_COMMAND)
        for unschedulable in (False, True):
            await asyncio.sleep(3)
            is_marked = cordons.CORDONED_FOR in annotations_of(await site.api.get(NODES, site.first))
            assert is_marked != unschedulable
            await drain.cordon(site.api, site.first, unschedulable=unschedulable)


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


async def test_a_host_that_has_just_failed_is_not_blamed_on_the_update(stack):
    async with two_nodes() as site:
        checks = ClusterChecks(site.api, site.lines.append, is_resumed=False, unreachable=[site.second])
        checking = asyncio.create_task(checks.wait_until_ready())
        await asyncio.sleep(SETTLE_SECONDS - 10)
        await site.deploy("db", nodeSelector={HOSTNAME: site.second})
        await checking

        await checks.wait_until_ready(after=site.first)

        assert site.lines[-2].startswith(f"warning: Node {site.second} is unreachable")
        assert site.lines[-1].startswith("warning: Deployment default/db has 0 of 1")
