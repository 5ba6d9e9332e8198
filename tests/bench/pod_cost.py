"""
Benchmark the CPU time and resident memory that one more Pod costs, from its Deployment until it is Ready.

The Pods run on hollow Nodes. The first Deployments are not measured, so that imports and caches are excluded. Memory is
read right after the last Pod is Ready, so it includes the watch history. `--full` also measures an API server on etcd,
a controller manager and a scheduler as separate processes.
"""

import asyncio
import contextlib
import json
import sys
import time
from collections.abc import AsyncIterator, Iterator, Mapping
from pathlib import Path
from tempfile import TemporaryDirectory

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.single_process.hollow_nodes import HollowNodes
from tests.bench.control_plane import apiserver, etcd, running
from tests.bench.figures import Figures, process_cpu_seconds, resident_memory

NODES = 30
REPLICAS = 50
WARM_UP, MEASURED = 4, 40
"""Numbers of Deployments."""
CONCURRENT = 4
"""The number of Deployments that roll out at the same time."""
_TIMEOUT = 120.0


def measure(figures: Figures) -> None:
    single_process(figures)
    single_process(figures, on_disk=True)
    if figures.full:
        separate_processes(figures)


def single_process(figures: Figures, *, on_disk: bool = False) -> None:
    """Without `on_disk`, the process also holds the store with its history."""
    name = "single process, --data-dir" if on_disk else "single process"
    with TemporaryDirectory(prefix="hanse-bench-") as directory:
        kubeconfig = Path(directory, "kubeconfig")
        flags = ["--secure-port=0", f"--kubeconfig-out={kubeconfig}", f"--hollow-nodes={NODES}"]
        if on_disk:
            flags.append(f"--data-dir={directory}/data")
        with _component("cluster", flags, Path(directory)) as pid:
            deadline = time.monotonic() + _TIMEOUT
            while not kubeconfig.exists():
                if time.monotonic() > deadline:
                    raise SystemExit(f"the control plane did not start: {Path(directory, 'cluster.log').read_text()}")
                time.sleep(0.05)
            asyncio.run(_measure(figures, kubeconfig, {name: pid}, with_nodes=False))


def separate_processes(figures: Figures) -> None:
    with etcd() as url, apiserver(url) as server:
        kubeconfig = server.directory / "admin.conf"
        kubeconfig.write_text(json.dumps(server.kubeconfig))
        flags = [f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        with (
            _component("cluster.controller_manager", flags, server.directory) as manager,
            _component("cluster.scheduler", flags, server.directory) as scheduler,
        ):
            processes = {"apiserver": server.pid, "controller manager": manager, "scheduler": scheduler}
            asyncio.run(_measure(figures, kubeconfig, processes, with_nodes=True))


@contextlib.contextmanager
def _component(module: str, flags: list[str], directory: Path) -> Iterator[int]:
    with (
        (directory / f"{module}.log").open("wb") as log,
        running([sys.executable, "-m", module, *flags], log) as process,
    ):
        yield process.pid


async def _measure(figures: Figures, kubeconfig: Path, processes: Mapping[str, int], *, with_nodes: bool) -> None:
    async with ApiClient.from_kubeconfig(kubeconfig) as client, contextlib.AsyncExitStack() as stack:
        if with_nodes:
            await stack.enter_async_context(_hollow_nodes(client))
        await _roll_out(client, range(WARM_UP))
        before = {name: (process_cpu_seconds(pid), resident_memory(pid)) for name, pid in processes.items()}
        await _roll_out(client, range(WARM_UP, WARM_UP + MEASURED))
        await asyncio.sleep(1)  # Events are sent in the background
        pods = MEASURED * REPLICAS
        for name, pid in processes.items():
            seconds, mebibytes = process_cpu_seconds(pid) - before[name][0], resident_memory(pid) - before[name][1]
            figures.add(f"pod cost, {name}: CPU time", 1e3 * seconds / pods, "ms/pod")
            figures.add(f"pod cost, {name}: resident memory", mebibytes * 2**20 / 1e3 / pods, "kB/pod")


@contextlib.asynccontextmanager
async def _hollow_nodes(client: ApiClient) -> AsyncIterator[None]:
    nodes = HollowNodes(client, NODES)
    await nodes.register()
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(nodes.run())
        yield
        task.cancel()


async def _roll_out(client: ApiClient, numbers: range) -> None:
    """Create the Deployments, CONCURRENT at a time, and wait until all their Pods are Ready."""
    for first in numbers[::CONCURRENT]:
        waiting = {f"web-{number}" for number in range(first, min(first + CONCURRENT, numbers.stop))}
        created = [await client.create(resources.DEPLOYMENTS, _deployment(name)) for name in sorted(waiting)]
        version = created[0]["metadata"]["resourceVersion"]
        async with asyncio.timeout(_TIMEOUT):
            async for event in client.watch(resources.DEPLOYMENTS, resource_version=version):
                if (event.object.get("status") or {}).get("readyReplicas") == REPLICAS:
                    waiting.discard(event.object["metadata"]["name"])
                if not waiting:
                    break
        if waiting:
            raise SystemExit(f"the watch ended before {', '.join(sorted(waiting))} became ready")


def _deployment(name: str) -> Object:
    container = {
        "name": "web",
        "image": f"hanse.local/{name}:1",
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": [{"name": "SERVICE", "value": name}],
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "128Mi"}},
        "readinessProbe": {"httpGet": {"path": "/", "port": "http"}},
    }
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"replicas": REPLICAS, "selector": {"matchLabels": {"app": name}}, "template": template},
    }
