"""New objects wait while the policy watch is down, because an unseen policy may exclude a cluster."""

import asyncio
import datetime as dt
import random
from typing import Any

from cluster.api.resources import DEPLOYMENTS
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from federation.api.refs import Ref, placement_key
from federation.api.resources import CLUSTERS, PLACEMENTS, PROPAGATION_POLICIES
from federation.controllers.placement.controller import PlacementController
from tests.fakes.virtual_time import VirtualTimeLoop
from tests.federations.simulated.api import SimulatedApi, sources_of

START = dt.datetime(2026, 1, 2, tzinfo=dt.UTC)
WEB = Ref("apps", "Deployment", "default", "web")


def named(resource: Any, name: str, **more: Any) -> Object:
    metadata = {"name": name, **({"namespace": "default"} if resource.namespaced else {})}
    return {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **more}


async def clusters_before_and_after() -> list[list[str]]:
    """Return a workload's clusters while the policy watch is interrupted and after it recovers."""
    loop, api = asyncio.get_running_loop(), SimulatedApi(random.Random(1))
    client: ApiClient = api  # type: ignore[assignment]
    policies, found = api.of(PROPAGATION_POLICIES), []
    for name in ("east", "west"):
        api.put(CLUSTERS, named(CLUSTERS, name, status={"phase": "Ready", "nodes": {"total": 1, "ready": 1}}))
    sources = sources_of(api)
    placer = PlacementController(
        client, sources, now=lambda: START + dt.timedelta(seconds=loop.time()), clock=loop.time
    )
    task = asyncio.create_task(placer.run())
    await asyncio.sleep(1)
    policies.broken_off = True
    api.put(DEPLOYMENTS, named(DEPLOYMENTS, "web", spec={"replicas": 2, "template": {"spec": {"containers": []}}}))
    for _ in range(2):
        await asyncio.sleep(30)
        placement = api.of(PLACEMENTS).stored.get(placement_key(WEB))
        found.append([one["name"] for one in placement["spec"]["clusters"]] if placement is not None else [])
        select = {"resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment"}]}
        only = {"placement": {"clusterAffinity": {"clusterNames": ["east"]}}}
        api.put(PROPAGATION_POLICIES, named(PROPAGATION_POLICIES, "only-east", spec={**select, **only}))
        await asyncio.sleep(1)
        policies.broken_off = False
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    return found


def test_new_workload_is_never_placed_in_a_cluster_that_an_unseen_policy_excludes() -> None:
    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        assert runner.run(clusters_before_and_after()) == [[], ["east"]]
