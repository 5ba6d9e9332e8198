"""Seeded random histories of Pods and Nodes: where the scheduler puts each Pod, or why it cannot."""

import asyncio
import contextlib
import pathlib
from collections.abc import AsyncIterator, Iterator, Sequence

import yaml

from cluster.api import resources
from cluster.scheduler.configuration import read_configuration
from cluster.scheduler.scheduler import Scheduler
from tests.compare.controllers.player import Cluster, Player
from tests.compare.controllers.programs import running_scheduler
from tests.compare.controllers.sides import play_in_virtual_time, real_time_cluster
from tests.compare.controllers.steps import manifest
from tests.compare.scheduler.histories import histories
from tests.compare.suite import Observations, Scenario, Side, Suite
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.waiting import cancel_and_wait, until

_CONFIGURATION = pathlib.Path(__file__).with_name("configuration.yaml")
_CLUSTERS = 4
"""A history needs a cluster to itself, because the scheduler's messages count all Nodes."""


async def _observe(side: Side, scenarios: Sequence[Scenario]) -> Observations:
    if side == "hanse":
        return await play_in_virtual_time(_hanse_scheduler, scenarios)
    async with contextlib.AsyncExitStack() as stack:
        clusters = [await stack.enter_async_context(_upstream_cluster()) for _ in scenarios[:_CLUSTERS]]
        waiting = iter(scenarios)
        parts = await asyncio.gather(*(_play_in_turn(cluster, waiting) for cluster in clusters))
    return {name: observation for part in parts for name, observation in part.items()}


@contextlib.asynccontextmanager
async def _hanse_scheduler(api: MemoryApi) -> AsyncIterator[None]:
    client = MemoryClient(api, user="system:kube-scheduler")
    running = asyncio.create_task(Scheduler(client, read_configuration(str(_CONFIGURATION))).run())
    yield
    assert not running.done(), running.exception()
    await cancel_and_wait(running)


@contextlib.asynccontextmanager
async def _upstream_cluster() -> AsyncIterator[Cluster]:
    async with real_time_cluster(quiet_seconds=2) as (api, cluster):
        connection = {"clientConnection": {"kubeconfig": str(api.kubeconfig)}}
        configuration = api.directory / _CONFIGURATION.name
        configuration.write_text(yaml.safe_dump(yaml.safe_load(_CONFIGURATION.read_text()) | connection))
        with running_scheduler("upstream", api.kubeconfig, [f"--config={configuration}"]):
            await _wait_for_scheduler(cluster)
            yield cluster


async def _play_in_turn(cluster: Cluster, waiting: Iterator[Scenario]) -> Observations:
    observations = {}
    for history in waiting:
        observations[history.name] = await Player(cluster, history).play()
        await _empty(cluster, history.name)
    return observations


async def _wait_for_scheduler(cluster: Cluster) -> None:
    spec = {"containers": [{"name": "main", "image": "app"}]}
    await cluster.client.create(resources.PODS, manifest("Pod", "first", {"namespace": "default"}, spec=spec))
    await until(lambda: cluster.objects(resources.EVENTS, "default"), "an Event of the scheduler", timeout=120)
    await _empty(cluster, "default")


async def _empty(cluster: Cluster, namespace: str) -> None:
    for pod in cluster.objects(resources.PODS, namespace):
        options = {"gracePeriodSeconds": 0}
        await cluster.client.delete(resources.PODS, pod["metadata"]["name"], namespace=namespace, options=options)
    await cluster.client.delete_collection(resources.NODES)


SUITE = Suite("scheduler", histories, _observe)
