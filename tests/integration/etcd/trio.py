"""A three-member etcd cluster, an API server, and traffic that detects lost, duplicated or late events."""

import asyncio
import contextlib
import json
import os
import shutil
import signal
import ssl
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from cluster.apiserver.app import Apiserver
from cluster.apiserver.flags.options import Options
from tests.integration.conftest import TOKEN, etcd_program
from tests.ports import free_ports
from tests.waiting import TIMEOUT, until


@dataclass
class Member:
    name: str
    url: str
    argv: list[str]
    log: Path
    process: asyncio.subprocess.Process | None = None

    async def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = await asyncio.create_subprocess_exec(*self.argv, stdout=log, stderr=log)

    def signal(self, number: signal.Signals) -> None:
        assert self.process is not None
        self.process.send_signal(number)

    async def kill(self) -> None:
        assert self.process is not None
        if self.process.returncode is None:
            self.process.kill()
            await self.process.wait()


@dataclass
class Etcd:
    members: list[Member]

    @property
    def urls(self) -> str:
        return ",".join(member.url for member in self.members)

    async def leader(self, session: aiohttp.ClientSession) -> Member:
        """Return the leader. Raises TimeoutError if none is elected."""
        async with asyncio.timeout(TIMEOUT):
            while True:
                for member in self.members:
                    with contextlib.suppress(aiohttp.ClientError, TimeoutError):
                        status = await self._status(session, member)
                        if status.get("leader") and status["leader"] == status["header"]["member_id"]:
                            return member
                await asyncio.sleep(0.1)

    async def versions(self, session: aiohttp.ClientSession) -> set[str]:
        return {(await self._status(session, member))["version"] for member in self.members}

    @staticmethod
    async def _status(session: aiohttp.ClientSession, member: Member) -> dict[str, Any]:
        url, timeout = member.url + "/v3/maintenance/status", aiohttp.ClientTimeout(total=1)
        async with session.post(url, data=b"{}", timeout=timeout) as response:
            status: dict[str, Any] = json.loads(await response.read())
            return status


@contextlib.asynccontextmanager
async def three_members(directory: Path) -> AsyncIterator[Etcd]:
    """Run the members `a`, `b` and `c`, each with its data in that subdirectory of `directory`."""
    program = etcd_program()
    ports = free_ports(6)
    names = ("a", "b", "c")
    peers = {name: f"http://127.0.0.1:{port}" for name, port in zip(names, ports[:3], strict=True)}
    cluster = ",".join(f"{name}={url}" for name, url in peers.items())
    members = []
    for name, port in zip(names, ports[3:], strict=True):
        url = f"http://127.0.0.1:{port}"
        argv = [
            program, f"--name={name}", f"--data-dir={directory / name}", f"--listen-client-urls={url}",
            f"--advertise-client-urls={url}", f"--listen-peer-urls={peers[name]}",
            f"--initial-advertise-peer-urls={peers[name]}", f"--initial-cluster={cluster}", "--log-level=error",
        ]  # fmt: skip
        members.append(Member(name, url, argv, directory / f"{name}.log"))
    try:
        for member in members:
            await member.start()
        yield Etcd(members)
    finally:
        for member in members:
            if member.process is not None:
                with contextlib.suppress(ProcessLookupError):
                    member.signal(signal.SIGCONT)
                await member.kill()


@contextlib.asynccontextmanager
async def serving(options: Options) -> AsyncIterator[Apiserver]:
    server = Apiserver(options)
    async with server.run():
        yield server


@contextlib.asynccontextmanager
async def client(server: Apiserver) -> AsyncIterator[aiohttp.ClientSession]:
    context = ssl.create_default_context(cafile=server.serving[0])
    base = f"https://127.0.0.1:{server.port}"
    headers = {"Authorization": f"Bearer {TOKEN}"}
    connector = aiohttp.TCPConnector(ssl=context)
    async with aiohttp.ClientSession(base_url=base, connector=connector, headers=headers) as session:
        yield session


CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"


@dataclass
class Traffic:
    """Continuous writes, and a watch that must see each of them once and in order."""

    session: aiohttp.ClientSession
    acknowledged: set[str] = field(default_factory=set)
    attempted: int = 0
    seen: list[str] = field(default_factory=list)
    revisions: list[int] = field(default_factory=list)
    seen_at: list[float] = field(default_factory=list)
    ended: int = 0
    """How often the watch had to be opened again."""
    _tasks: list[asyncio.Task[None]] = field(default_factory=list)
    _enough: bool = False

    async def begin(self) -> None:
        async with self.session.get(CONFIG_MAPS) as response:
            version = (await response.json())["metadata"]["resourceVersion"]
        self._tasks = [asyncio.create_task(self._write()), asyncio.create_task(self._watch(int(version)))]

    async def _write(self) -> None:
        while not self._enough:
            self.attempted += 1
            name = f"n{self.attempted}"
            body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}
            async with self.session.post(CONFIG_MAPS, json=body) as response:
                await response.read()
                if response.status == 201:
                    self.acknowledged.add(name)
            await asyncio.sleep(0.02)

    async def _watch(self, version: int) -> None:
        while True:
            path = f"{CONFIG_MAPS}?watch=1&resourceVersion={version}&timeoutSeconds=300"
            async with self.session.get(path, timeout=aiohttp.ClientTimeout(total=None)) as response:
                async for line in response.content:
                    event = json.loads(line)
                    assert event["type"] == "ADDED", event
                    version = int(event["object"]["metadata"]["resourceVersion"])
                    self.seen.append(event["object"]["metadata"]["name"])
                    self.revisions.append(version)
                    self.seen_at.append(time.monotonic())
            self.ended += 1

    async def wait_for_event(self, since: float, seconds: float) -> float:
        """Wait for an event after `since` and return its delay in seconds."""
        async with asyncio.timeout(seconds):
            while not self.seen_at or self.seen_at[-1] <= since:  # noqa: ASYNC110
                await asyncio.sleep(0.02)
        return next(at for at in self.seen_at if at > since) - since

    async def wait_for_new_write(self) -> None:
        """Wait until the watch has seen a write that starts after this call."""
        earlier = self.attempted
        await until(lambda: self.seen and int(self.seen[-1].removeprefix("n")) > earlier, "the event of a new write")

    async def end_and_check(self) -> None:
        self._enough = True
        await self._tasks[0]
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(TIMEOUT):
                while not self.acknowledged <= set(self.seen):  # noqa: ASYNC110
                    await asyncio.sleep(0.05)
        self._tasks[1].cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._tasks[1]
        assert self.revisions == sorted(set(self.revisions)), "events came twice or out of order"
        assert len(self.seen) == len(set(self.seen)), "events came twice"
        async with self.session.get(CONFIG_MAPS) as response:
            stored = {item["metadata"]["name"] for item in (await response.json())["items"]}
        assert self.acknowledged <= stored, "acknowledged writes are lost"
        assert {name for name in stored if name.startswith("n")} == set(self.seen), "the watch has a gap"


@pytest.fixture
async def etcd() -> AsyncIterator[Etcd]:
    """Run etcd on tmpfs, because these tests are about member failures, not disks."""
    directory = Path("/dev/shm" if os.access("/dev/shm", os.W_OK) else "/tmp") / f"etcd-faults-{os.getpid()}"
    await asyncio.to_thread(directory.mkdir, exist_ok=True)
    try:
        async with three_members(directory) as members:
            yield members
    finally:
        await asyncio.to_thread(shutil.rmtree, directory)
