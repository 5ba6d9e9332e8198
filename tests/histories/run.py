"""Run servers, clients, watchers and fault injection, then collect the history and etcd's log."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass

import aiohttp
import orjson

from tests.histories import check_operations, check_watches, linearizability
from tests.histories.clients import NAMESPACE, Client
from tests.histories.contests import bind_contest, quota_contest
from tests.histories.nemesis import Nemesis
from tests.histories.operations import History
from tests.histories.servers import HEADERS, PREFIX, Servers, running
from tests.histories.store_log import read_log
from tests.histories.timeline import Timeline
from tests.histories.watchers import Watcher
from tests.waiting import TIMEOUT, until

LAST_OPERATIONS = 30
"""Operations after the faults have ended, whose changes the last sessions must deliver."""
MIN_FAULTS = 2
_KEYS = f"{PREFIX}/configmaps/{NAMESPACE}/"


@dataclass(frozen=True, slots=True)
class Settings:
    operations: int = 4000
    """They are repeated until a fifth of this number have succeeded, and MIN_FAULTS faults have been injected."""
    clients: int = 16
    watchers: int = 9
    apiservers: int = 3
    workers: int = 1
    """The number of processes of each API server."""
    keys: int = 24
    seed: int = 1
    trouble: bool = True
    interval: float = 3.0
    """The average number of seconds between injected faults."""
    contests: int = 3
    """The number of rounds of Pod binding races and quota races."""
    bug: str = ""


async def run(settings: Settings) -> tuple[History, list[str]]:
    """Return the history and all violations found in it."""
    history = History()
    async with running(settings.apiservers, settings.bug, settings.workers) as servers:
        await _namespaces(servers)
        watchers = [Watcher(at, servers, history.watches, settings.seed) for at in range(settings.watchers)]
        async with asyncio.TaskGroup() as tasks:
            watching = [tasks.create_task(watcher.run()) for watcher in watchers]
            async with _trouble(servers, settings, history):
                await _work(servers, settings, history)
            for watcher in watchers:
                watcher.stay()
            await until(lambda: all(watcher.is_connected for watcher in watchers), "every watcher has a session")
            last_client = Client(settings.clients, servers, settings.keys, history.operations, settings.seed)
            await last_client.run(LAST_OPERATIONS)
            await _wait_for_last_changes(servers, watchers)
            for watcher in watchers:
                watcher.mark_live()
            for task in watching:
                task.cancel()
        findings = await _contests(servers, settings)
        history.log = await read_log(servers.etcd.url, _KEYS)
    return history, [*findings, *check_history(history)]


def check_history(history: History) -> list[str]:
    """Return the findings of all checkers."""
    timeline = Timeline(history.log)
    return [
        *check_operations.check(history, timeline),
        *check_watches.check(history.watches, timeline),
        *linearizability.check(history.operations, timeline.by_mark),
    ]


async def _work(servers: Servers, settings: Settings, history: History) -> None:
    share = settings.operations // settings.clients
    clients = [Client(at, servers, settings.keys, history.operations, settings.seed) for at in range(settings.clients)]
    while _successes(history) < share * settings.clients // 5 or (
        settings.trouble and len(history.trouble) < MIN_FAULTS
    ):
        async with asyncio.TaskGroup() as tasks:
            for client in clients:
                tasks.create_task(client.run(share))


def _successes(history: History) -> int:
    return sum(operation.status in (200, 201) for operation in history.operations)


async def _wait_for_last_changes(servers: Servers, watchers: list[Watcher]) -> None:
    """Wait until each watcher has the last change that etcd stored. After a timeout, the checkers report the rest."""
    timeline = Timeline(await read_log(servers.etcd.url, _KEYS))
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(TIMEOUT):
            for watcher in watchers:
                last = check_watches.last_revision(timeline, watcher.color)
                while watcher.reached < last:  # noqa: ASYNC110
                    await asyncio.sleep(0.02)


@contextlib.asynccontextmanager
async def _trouble(servers: Servers, settings: Settings, history: History) -> AsyncIterator[None]:
    nemesis = Nemesis(servers, settings.seed, history.trouble, settings.interval)
    task = asyncio.create_task(nemesis.run()) if settings.trouble else None
    try:
        yield
    finally:
        if task is not None:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
            await nemesis.heal()


async def _namespaces(servers: Servers) -> None:
    server = servers.apiservers[0]
    async with aiohttp.ClientSession(headers=HEADERS) as session:
        for name in (NAMESPACE, "contest"):
            body = orjson.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
            url = f"{server.url}/api/v1/namespaces"
            kind = {"Content-Type": "application/json"}
            async with session.post(url, data=body, headers=kind, ssl=servers.context(server)) as response:
                response.raise_for_status()


async def _contests(servers: Servers, settings: Settings) -> list[str]:
    findings: list[str] = []
    for number in range(settings.contests):
        findings += await bind_contest(servers, number)
        findings += await quota_contest(servers, number)
    return findings
