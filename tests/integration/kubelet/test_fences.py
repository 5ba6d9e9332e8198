"""A fenced Pod starts only with a lease. It is paused and killed through its cgroups, also without a kubelet."""

import time
from pathlib import Path

from msgspec.structs import replace

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.clock import boot_time
from cluster.data.leases import enforcement, node as fenced_node, timers
from cluster.data.leases.fences import Fence, config_map_with, enforced_by
from cluster.data.leases.lease_guard import LeaseGuard
from cluster.kubelet.resources.pod_processes import CgroupProcesses
from cluster.kubelet.runtime.cri import CriRuntime
from cluster.kubelet.runtime.interface import ContainerState
from cluster.kubelet.volumes.btrfs.freezer import frozen
from cluster.machinery.status_errors import NotFound
from cluster.settings import KUBELET_LEASES_NAME
from tests.federations.simulated.stack import background
from tests.integration.kubelet.node import is_running, running_node, waits_for
from tests.waiting import until

SLEEPER = "containers: [{name: main, command: [sleep, '600']}]"
PROBED = """
containers:
- name: main
  command: [sh, -c, 'exec httpd -f -p 8080 -h /etc']
  livenessProbe: {httpGet: {port: 8080, path: /hosts}, periodSeconds: 1, failureThreshold: 2, initialDelaySeconds: 1}
  readinessProbe: {httpGet: {port: 8080, path: /hosts}, periodSeconds: 1, failureThreshold: 4}
"""


def has_readiness(is_ready: bool):
    return lambda pod: [status["ready"] for status in pod["status"].get("containerStatuses", ())] == [is_ready]


async def test_a_fenced_pod_gets_no_new_sandbox_until_it_has_the_lease(api, host, monkeypatch):
    await api.namespace("returned")
    async with running_node(api, host, "returned") as node, CriRuntime(host.endpoint) as runtime:
        uid = (await node.create("db", SLEEPER))["metadata"]["uid"]

        async def ready_sandboxes() -> list[str]:
            return [each.id for each in await runtime.list_sandboxes() if each.uid == uid and each.ready]

        await node.until("db", is_running)
        with monkeypatch.context() as patch:
            patch.setattr(node.kubelet.node, "fence_refusal", lambda _: "the lease was revoked")
            await runtime.stop_sandbox(*await ready_sandboxes())
            await node.until("db", waits_for("Fenced"))
            assert await ready_sandboxes() == []
        await node.until("db", has_readiness(True))


async def test_a_pod_runs_only_while_its_node_has_the_lease(api, host, monkeypatch, tmp_path):
    monkeypatch.setattr(timers, "STANDARD", timers.STANDARD._replace(lease=3600))
    monkeypatch.setattr(fenced_node, "GUARD_SECONDS", 0)
    monkeypatch.setattr(enforcement, "LONG_LAPSE_SECONDS", 1800)
    read_clock, hours = time.clock_gettime, 0
    monkeypatch.setattr(
        time, "clock_gettime", lambda clock: read_clock(clock) + 3600 * hours * (clock == time.CLOCK_BOOTTIME)
    )
    await api.namespace("fenced")
    fence = Fence(namespace="fenced", name="db", term="one", selectors=("app=db",))
    async with running_node(api, host, "fenced") as node:
        client, kubelet = node.client, node.kubelet
        stored = await client.create(resources.CONFIG_MAPS, config_map_with(None, [fence]))

        async def is_enforced() -> bool:
            return "one" in enforced_by(await client.get(resources.NODES, "fenced"))

        async def confirm(renewals: int) -> None:
            changed = config_map_with(stored, [replace(fence, renewals=renewals)])
            stored.update(await client.update(resources.CONFIG_MAPS, changed))

        await until(is_enforced, "the node reports the fence", ignore=(NotFound,))
        database = (await node.create("db", PROBED, labels={"app": "db"}))["metadata"]["uid"]
        other = (await node.create("other", SLEEPER))["metadata"]["uid"]
        await node.until("db", waits_for("Fenced"))
        await confirm(2)
        await node.until("other", is_running)
        await node.until("db", has_readiness(True))

        hours = 1
        await node.until("db", has_readiness(False))
        await confirm(4)
        [status] = (await node.until("db", has_readiness(True)))["status"]["containerStatuses"]
        assert status["restartCount"] == 0, "the liveness probe has waited"

    [freezer] = kubelet.node.cgroups.freezers([database])

    def is_frozen() -> bool:
        return {file.read_text().strip() for file in freezer.parent.glob(f"*/{freezer.name}")} <= {"FROZEN", "1"}

    files = tmp_path / "guard", Path(kubelet.settings.root_dir) / KUBELET_LEASES_NAME
    processes, boot_id = CgroupProcesses(kubelet.node.cgroups), kubelet.machine.boot_id
    async with (
        ApiClient.from_kubeconfig(host.directory / "kubelet.conf") as client,
        CriRuntime(host.endpoint) as runtime,
    ):

        async def running() -> set[str]:
            return {c.pod_uid for c in await runtime.list_containers() if c.state is ContainerState.RUNNING}

        async def is_only_other_running() -> bool:
            return await running() == {other}

        assert not is_frozen()
        hours, guard = 2, LeaseGuard(client, *files, processes=processes, boot_id=boot_id, clock=boot_time)
        async with background(guard.run()):
            await until(is_frozen, "the guard pauses the database")
            with frozen([freezer]):
                pass
            assert is_frozen(), "an instant copy does not thaw it"
            assert await running() == {database, other}
            hours = 3
            await until(is_only_other_running, "it kills the database")
