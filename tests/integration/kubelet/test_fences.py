"""The kubelet starts a fenced Pod only with a lease, and kills it at the lease's end, also without an API server."""

import contextlib
import time

from msgspec.structs import replace

from cluster.api import resources
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.fencing import node as fenced_node, timers
from cluster.fencing.fences import Fence, config_map_with, enforced_by
from cluster.kubelet.kubelet import Kubelet
from cluster.kubelet.runtime.cri import CriRuntime
from cluster.kubelet.runtime.interface import ContainerState
from cluster.machinery.status_errors import NotFound
from tests.federations.simulated.stack import background
from tests.integration.kubelet.node import is_running, running_node, waits_for
from tests.ports import free_port
from tests.waiting import until

SLEEPER = "containers: [{name: main, command: [sleep, '600']}]"


async def test_a_pod_runs_only_while_its_node_has_the_lease(api, host, monkeypatch):
    monkeypatch.setattr(timers, "STANDARD", timers.STANDARD._replace(lease=3600))
    await api.namespace("fenced")
    fence = Fence(namespace="fenced", name="db", term="one", selectors=("app=db",))
    async with running_node(api, host, "fenced") as node:
        client, settings = node.client, node.kubelet.settings
        stored = await client.create(resources.CONFIG_MAPS, config_map_with(None, [fence]))

        async def is_enforced() -> bool:
            return "one" in enforced_by(await client.get(resources.NODES, "fenced"))

        await until(is_enforced, "the node reports the fence", ignore=(NotFound,))
        database = await node.create("db", SLEEPER, labels={"app": "db"})
        other = await node.create("other", SLEEPER)
        await node.until("db", waits_for("Fenced"))
        await client.update(resources.CONFIG_MAPS, config_map_with(stored, [replace(fence, renewals=2)]))
        for name in ("db", "other"):
            await node.until(name, is_running)

    read_clock, hours = time.clock_gettime, 1
    monkeypatch.setattr(fenced_node, "FREEZE_SECONDS", 1800)
    monkeypatch.setattr(
        time, "clock_gettime", lambda clock: read_clock(clock) + 3600 * hours * (clock == time.CLOCK_BOOTTIME)
    )
    async with contextlib.AsyncExitStack() as stack:
        runtime = await stack.enter_async_context(CriRuntime(host.endpoint))
        down = await stack.enter_async_context(ApiClient(ClientConfig(servers=(f"http://127.0.0.1:{free_port()}",))))

        async def running() -> set[str]:
            return {c.pod_uid for c in await runtime.list_containers() if c.state is ContainerState.RUNNING}

        assert await running() == {database["metadata"]["uid"], other["metadata"]["uid"]}
        await stack.enter_async_context(background((kubelet := Kubelet(settings, runtime, down)).run()))
        [freezer] = kubelet.node.cgroups.freezers([database["metadata"]["uid"]])
        await until(
            lambda: freezer.read_text().strip() in ("FROZEN", "1"), "the restarted kubelet freezes the database"
        )
        hours = 2

        async def is_only_other_running() -> bool:
            return await running() == {other["metadata"]["uid"]}

        await until(is_only_other_running, "it kills the database")
