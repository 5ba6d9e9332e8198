"""
Seeded random histories of every workload kind, with the Services, budgets and quotas that depend on them.

Upstream's controllers race with each other, so a few histories vary between their runs (seen in daemonset-02 and
mirroring-03). Run a history that differs again, with -k, before you change Hanse or the recording.
"""

import asyncio
import contextlib
from collections.abc import Sequence

from cluster.api import resources
from tests.compare.controllers.histories import histories
from tests.compare.controllers.player import Cluster, Player
from tests.compare.controllers.programs import running_controllers
from tests.compare.controllers.sides import play_in_virtual_time, real_time_cluster
from tests.compare.controllers.steps import manifest
from tests.compare.suite import Observations, Scenario, Side, Suite
from tests.fakes.controller_world import managed
from tests.fakes.memory_api import MemoryApi
from tests.waiting import until

_CONTROLLERS = tuple(
    f"{name}-controller"
    for name in (
        *("deployment", "replicaset", "replicationcontroller", "statefulset", "daemonset"),
        *("job", "cronjob", "ttl-after-finished", "garbage-collector", "persistentvolumeclaim-protection"),
        *("endpoints", "endpointslice", "endpointslice-mirroring", "disruption", "resourcequota"),
    )
)
_UPSTREAM_FLAGS = (
    "--feature-gates=DeploymentReplicaSetTerminatingReplicas=true",  # the default of 1.36
    "--controller-start-interval=0",
)


async def _observe(side: Side, scenarios: Sequence[Scenario]) -> Observations:
    if side == "hanse":
        return await play_in_virtual_time(_hanse_controllers, scenarios)
    async with real_time_cluster() as (api, cluster):
        with running_controllers(side, api.kubeconfig, _CONTROLLERS, _UPSTREAM_FLAGS):
            await _wait_for_garbage_collector(cluster)
            observations = await asyncio.gather(*(Player(cluster, scenario).play() for scenario in scenarios))
    return {scenario.name: observation for scenario, observation in zip(scenarios, observations, strict=True)}


def _hanse_controllers(api: MemoryApi) -> contextlib.AbstractAsyncContextManager:
    return managed(api, ",".join(_CONTROLLERS))


async def _wait_for_garbage_collector(cluster: Cluster) -> None:
    """It is the last controller to start, because it watches every resource."""
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "absent", "uid": "absent"}
    garbage = manifest("ConfigMap", "garbage", {"namespace": "default", "ownerReferences": [owner]})
    await cluster.client.create(resources.CONFIG_MAPS, garbage)

    async def is_collected() -> bool:
        return not (await cluster.client.list(resources.CONFIG_MAPS, namespace="default"))["items"]

    await until(is_collected, "the garbage collector", timeout=120, interval=0.5)


SUITE = Suite("controllers", histories, _observe)
