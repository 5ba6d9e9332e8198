"""
The clusters on which histories run.

Hanse's components run in virtual time on the API server's write path without HTTP. The clock advances only when every
task waits, so the end of a step is known exactly, however busy the machine is. Upstream's programs run against a real
API server, and a step ends when nothing has been written for some seconds.
"""

import asyncio
import concurrent.futures
import contextlib
import datetime
import logging
import multiprocessing
import time
from collections.abc import AsyncIterator, Callable, Sequence

from cluster.client.informer import Informer
from cluster.machinery.objects import Object
from tests.compare.control_plane import ApiServer, running_api_server
from tests.compare.controllers.player import OBSERVED, Cluster, Player
from tests.compare.controllers.steps import resource_of
from tests.compare.suite import Observations, Scenario
from tests.fakes import virtual_time
from tests.fakes.controller_world import settle
from tests.fakes.memory_api import MemoryApi, MemoryClient

Components = Callable[[MemoryApi], contextlib.AbstractAsyncContextManager]

_QUIET_SECONDS = 3.0
"""Upstream's Job controller delays each of its syncs by a second."""
_VIRTUAL_START = datetime.datetime(2030, 7, 15, tzinfo=datetime.UTC).timestamp()


async def play_in_virtual_time(components: Components, histories: Sequence[Scenario]) -> Observations:
    """Play each history on a cluster of its own. This needs another process, because it replaces the clocks."""
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return await asyncio.get_running_loop().run_in_executor(pool, _play_all, components, histories)


def _play_all(components: Components, histories: Sequence[Scenario]) -> Observations:
    logging.disable(logging.WARNING)  # histories make syncs fail on purpose
    return {history.name: virtual_time.run(_play(components, history), _VIRTUAL_START) for history in histories}


async def _play(components: Components, history: Scenario) -> Object:
    api = MemoryApi(admission=True)
    async with components(api):
        return await Player(
            Cluster(MemoryClient(api), api.list, lambda: settle(api, quiet=_QUIET_SECONDS)), history
        ).play()


@contextlib.asynccontextmanager
async def real_time_cluster(quiet_seconds: float = _QUIET_SECONDS) -> AsyncIterator[tuple[ApiServer, Cluster]]:
    """Run an API server. Histories that run on it concurrently take their steps together."""
    async with running_api_server("--disable-admission-plugins=ServiceAccount") as api, asyncio.TaskGroup() as tasks:
        informers = {kind: Informer(api.client, resource_of(kind)) for kind in (*OBSERVED, "Node", "Event")}
        quiet = _Quiet(quiet_seconds)
        for kind, informer in informers.items():
            informer.add_handler(quiet.interrupt, None if kind == "Event" else quiet.interrupt, quiet.interrupt)
        running = [tasks.create_task(quiet.run())]
        for informer in informers.values():
            running.append(tasks.create_task(informer.run()))
            await informer.wait_synced()
        yield api, Cluster(api.client, lambda resource, namespace: informers[resource.kind].list(namespace), quiet.wait)
        for task in running:
            task.cancel()


class _Quiet:
    """Wakes all waiting histories when no object has changed for some time."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._since = time.monotonic()
        self._reached = asyncio.Event()

    def interrupt(self, *_: Object) -> None:
        self._since = time.monotonic()

    async def wait(self) -> None:
        self.interrupt()
        await self._reached.wait()

    async def run(self) -> None:
        while True:
            await asyncio.sleep(0.1)
            if time.monotonic() - self._since > self._seconds:
                self._reached.set()
                self._reached = asyncio.Event()
                self.interrupt()
