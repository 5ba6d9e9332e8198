"""
The cost of a federation with 10 and with 100 members: `python -m tests.bench.federation_scale MEMBERS OBJECTS`.

CPU time and memory are those of the API server and the controller manager together, without the simulated members.
One namespace is in every member, and each of the others is in three.
"""

import argparse
import asyncio
import contextlib
import re
import statistics
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import uvloop

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, NAMESPACES, SERVICES, Resource
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from federation.placement.tenancy import allowed_clusters
from tests.bench.arrivals import Arrivals, config_map, deployment, revision, settle
from tests.bench.figures import Figures, process_cpu_seconds, resident_memory
from tests.fakes.member.peculiarities import WRITES, Peculiarities
from tests.federations.world import World, stop, world
from tests.ports import free_port
from tests.waiting import until

OBJECTS, NAMESPACE_OBJECTS, NAMESPACE_MEMBERS = 10_000, 100, 3
IDLE_SECONDS = 30.0
"""The period of the collection of facts, which is the most expensive periodic work."""
CHANGES = 5
TIMEOUT = 600.0


def measure(figures: Figures) -> None:
    for members in (10, 100):
        uvloop.run(measure_size(figures, members, OBJECTS))


async def measure_size(figures: Figures, members: int, objects: int) -> None:
    behaves = {f"m{number:03d}": Peculiarities(nodes=10, validates=False) for number in range(members)}
    port = free_port()
    with tempfile.TemporaryDirectory() as home:
        flags = (
            "--bind-address=127.0.0.1",
            f"--secure-port={port}",
            f"--tls-cert-file={home}/certs/apiserver.crt",
            f"--tls-private-key-file={home}/certs/apiserver.key",
        )
        async with (
            world(Path(home), behaves=behaves, flags=flags) as federation,
            ApiClient(replace(federation.api.config, servers=(f"https://127.0.0.1:{port}",))) as manager,
        ):
            await federation.wait_phase(*behaves, seconds=TIMEOUT)
            await settle(federation)
            run = Run(figures, federation, manager)
            await run.fill(objects)
            await run.change()
            await run.idle()
            await run.restart()


@dataclass
class Run:
    figures: Figures
    federation: World
    manager: ApiClient
    """A client of the controller manager's metrics."""

    async def fill(self, objects: int) -> None:
        """Create the objects. The two halves cost the same if the cost is linear in the number of copies."""
        names, namespaces = list(self.federation.members), objects // NAMESPACE_OBJECTS
        await self._create("warm-up", names, 10)  # starts the watches of each kind
        await self._wait_quiet()
        self._add("memory at the start", self._memory() / 1e6, "MB")
        async with self._cost_per_copy("objects in all members"):
            await self._create("everywhere", names, NAMESPACE_OBJECTS)
        middle = (namespaces + 1) // 2
        for half, numbers in (("first", range(1, middle)), ("second", range(middle, namespaces))):
            async with self._cost_per_copy(f"objects in three members, {half} half"):
                for number in numbers:
                    positions = range(number * NAMESPACE_MEMBERS, (number + 1) * NAMESPACE_MEMBERS)
                    allowed = [names[position % len(names)] for position in positions]
                    await self._create(f"team-{number}", allowed, NAMESPACE_OBJECTS)
        self._add(f"copies of {objects} objects", await self._wait_quiet(), "")
        self._add("memory", self._memory() / 1e6, "MB")

    async def change(self) -> None:
        arrivals, seconds, cpu = Arrivals(self.federation.members.values()), [], self._cpu()
        for number in range(CHANGES):
            value, began = f"change-{number}", time.perf_counter()
            await self.federation.api.patch(CONFIG_MAPS, "first", {"data": {"value": value}}, namespace="default")
            seconds.append(await arrivals.wait("first", value) - began)
            await asyncio.sleep(1)
        self._add("one change in all members, median", statistics.median(seconds), "s")
        self._add("one change in all members, fastest", min(seconds), "s")
        self._add("one change in all members, slowest", max(seconds), "s")
        self._add("one change in all members, CPU", (self._cpu() - cpu) / CHANGES, "s")

    async def idle(self) -> None:
        await self._wait_quiet(rounds=3)  # each member's mark is written a few seconds after its last change
        requests, writes = await self._requests(), await self._writes()
        cpu, began = self._cpu(), time.perf_counter()
        await asyncio.sleep(IDLE_SECONDS)
        seconds = time.perf_counter() - began
        self._add("idle CPU", (self._cpu() - cpu) / seconds * 100, "%")
        self._add("idle requests", (await self._requests() - requests) / seconds, "1/s")
        await self._add_writes("idle", writes)

    async def restart(self) -> None:
        copies = await self._wait_quiet()
        await stop(self.federation.manager)
        writes, cpu = await self._writes(), self._cpu()
        await self.federation.start_manager()
        await self._wait_quiet(copies)
        self._add("restart, CPU", self._cpu() - cpu, "s")
        self._add("restart, requests", await self._requests(), "")
        await self._add_writes("restart", writes)
        self._add("restart, memory", self._memory() / 1e6, "MB")

    async def _create(self, namespace: str, members: Sequence[str], count: int) -> None:
        """Create a namespace with its objects, and wait until its members have them."""
        api, objects = self.federation.api, list(_objects(namespace, count, replicas=2 * len(members)))
        metadata = {"name": namespace, "annotations": {allowed_clusters.NAMES: ",".join(members)}}
        await api.create(NAMESPACES, {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
        for start in range(0, count, 10):
            await asyncio.gather(*(api.create(resource, obj) for resource, obj in objects[start : start + 10]))
        stores = [self.federation.members[name].api.store for name in members]
        resources = (CONFIG_MAPS, DEPLOYMENTS, SERVICES)
        await until(
            lambda: all(sum(len(store.objects(kind, namespace)) for kind in resources) >= count for store in stores),
            f"the objects of namespace {namespace} to arrive",
            timeout=TIMEOUT,
            interval=0.05,
        )

    @contextlib.asynccontextmanager
    async def _cost_per_copy(self, name: str) -> AsyncIterator[None]:
        before = _total(await self._metrics(), "hanse_federation_member_objects")
        cpu, memory, version = self._cpu(), self._memory(), await revision(self.federation)
        yield
        copies = await self._wait_quiet() - before
        self._add(f"{name}, CPU per copy", (self._cpu() - cpu) / copies * 1000, "ms")
        self._add(f"{name}, memory per copy", (self._memory() - memory) / copies / 1000, "kB")
        self._add(f"{name}, store writes per copy", (await revision(self.federation) - version) / copies, "")

    async def _wait_quiet(self, least_copies: float = 0, rounds: int = 1) -> float:
        """Wait until the queues are empty and nothing is written, and return the number of cached copies."""
        history = []
        async with asyncio.timeout(TIMEOUT):
            while True:
                metrics = await self._metrics()
                copies = _total(metrics, "hanse_federation_member_objects")
                queued = _total(metrics, "hanse_federation_link_queue_length") + _total(metrics, "workqueue_depth")
                history.append((queued, await self._writes()))
                if copies >= least_copies and not queued and history[-rounds - 1 :].count(history[-1]) > rounds:
                    return copies
                await asyncio.sleep(2)

    async def _metrics(self) -> bytes:
        return await until(
            lambda: self.manager.request("GET", "/metrics"), "the metrics", timeout=TIMEOUT, ignore=(ApiError,)
        )

    async def _requests(self) -> float:
        """Return the controller manager's requests to the members and the API server, without watches."""
        return _total(await self._metrics(), "rest_client_requests_total")

    async def _writes(self) -> tuple[int, int]:
        """Return the number of write requests to members, including dry runs, and the store's revision."""
        requests = (request for member in self.federation.members.values() for request in member.requests.items())
        return sum(count for (verb, _), count in requests if verb in WRITES), await revision(self.federation)

    async def _add_writes(self, name: str, before: tuple[int, int]) -> None:
        for target, old, new in zip(("members", "the store"), before, await self._writes(), strict=True):
            self._add(f"{name}, writes to {target}", new - old, "")

    def _pids(self) -> list[int]:
        processes = (self.federation.apiserver.process, self.federation.manager.process)
        return [process.pid for process in processes if process is not None and process.returncode is None]

    def _cpu(self) -> float:
        return sum(map(process_cpu_seconds, self._pids()))

    def _memory(self) -> float:
        return sum(map(resident_memory, self._pids())) * 2**20

    def _add(self, name: str, value: float, unit: str) -> None:
        self.figures.add(f"federation of {len(self.federation.members)}: {name}", value, unit)


def _objects(namespace: str, count: int, replicas: int) -> Iterator[tuple[Resource, Object]]:
    """Yield applications that consist of a Deployment, a Service and eight ConfigMaps."""
    for number in range(count // 10):
        name = f"app-{number}"
        spec = {"selector": {"app": name}, "ports": [{"port": 80}]}
        for resource, obj in (
            *((CONFIG_MAPS, config_map(f"{name}-{part}", f"{namespace}-{name}")) for part in range(8)),
            (DEPLOYMENTS, deployment(name, replicas)),
            (SERVICES, {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}),
        ):
            yield resource, {**obj, "metadata": {**obj["metadata"], "namespace": namespace}}


def _total(metrics: bytes, name: str) -> float:
    return sum(map(float, re.findall(rf"^{name}{{.*}} (\S+)$", metrics.decode(), re.MULTILINE)))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("members", type=int, help="at least 3")
    parser.add_argument("objects", type=int, help="at least 300")
    arguments = parser.parse_args()
    uvloop.run(measure_size(Figures(sys.stdout), arguments.members, arguments.objects))
