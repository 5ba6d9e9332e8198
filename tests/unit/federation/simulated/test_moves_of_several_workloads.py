"""A move of several workloads stops them in order, and puts their volumes on nodes where all their Pods can run."""

import asyncio
import math
from unittest import mock

import pytest

from cluster.api.resources import CONFIG_MAPS, PODS
from federation.errors import FederateError
from tests.fakes.member.controllers import STATEFUL_SETS
from tests.federations.simulated import data_machines
from tests.federations.simulated.data_applications import cron_job, in_namespace, protected, stateful_set
from tests.federations.simulated.data_objects import reference
from tests.federations.simulated.data_scenarios import scenario
from tests.federations.simulated.data_sites import CLAIM, NAME, NAMESPACE
from tests.federations.simulated.data_workloads import CRON_JOBS
from tests.long_runs import long_run

APART = protected(stateful_set("db"), stateful_set("cache", apart=["db"]), stateful_set("index", near=["db"]))


@long_run
@scenario(pulls=False, every_claim=True, nodes={"east": 2, "west": 2}, manifests=APART)
async def test_the_volumes_follow_the_rules_between_the_workloads(app, before):
    objects = tuple(f"statefulsets.apps/{name}" for name in ("db", "cache", "index"))

    await app.history.commands.command("east", "west", objects=objects, seconds=60).move()

    db, cache, index = (app.west.node_of(f"data-{name}-0") for name in ("db", "cache", "index"))
    assert db == index != cache
    assert (before["cluster"], (await app.protected())["cluster"]) == ("east", "west")


@long_run
@scenario(pulls=False)
async def test_nothing_is_stopped_while_the_job_of_an_operators_cron_job_runs(app, before):
    east, commands = app.east, app.history.commands
    database = east.member.get(PODS, f"{NAME}-0", NAMESPACE)["metadata"]["uid"]

    async def start_job(name, owner, **pod):
        manifest = in_namespace(*cron_job(name, **pod))
        manifest["metadata"]["ownerReferences"] = [reference(owner)]
        east.member.put(CRON_JOBS, manifest)
        await app.until(lambda _: any(each.is_job for each in east.processes()))

    async def fail_to_move(job):
        with pytest.raises(FederateError) as raised:
            await commands.command("east", "west", seconds=15).move()
        assert f"Pod {NAMESPACE}/{job}-" in raised.value.why
        assert east.member.get(PODS, f"{NAME}-0", NAMESPACE)["metadata"]["uid"] == database
        assert not east.member.get(CRON_JOBS, job, NAMESPACE)["spec"].get("suspend")

    # This one stays with its federated owner, so the move would refuse to begin during its Job.
    owner = east.member.get(STATEFUL_SETS, NAME, NAMESPACE)
    commands.at_line["Stopping the application"] = lambda: start_job("dump", owner, claims=[CLAIM])
    with mock.patch.object(data_machines, "JOB_SECONDS", math.inf):
        await fail_to_move("dump")
    east.nodes.delete(CRON_JOBS, east.member.get(CRON_JOBS, "dump", NAMESPACE))
    await asyncio.sleep(10)

    with mock.patch.object(data_machines, "JOB_SECONDS", math.inf):
        await start_job("report", east.nodes.create(CONFIG_MAPS, {"name": "operator", "namespace": NAMESPACE}))
        await fail_to_move("report")

    await commands.command("east", "west", seconds=40).move()
    await app.runs_in(app.west, before)
    assert not app.west.member.get(CRON_JOBS, "report", NAMESPACE)["spec"].get("suspend")
