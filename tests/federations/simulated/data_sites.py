"""
A site: a fake member with the real backup controller, real files, and a database that appends numbers to one of them.

Its power, its API server, its connection to the federation and its clock can fail separately.
"""

import asyncio
import contextlib
import contextvars
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from unittest import mock
from urllib.parse import unquote

import orjson

from cluster.api.resources import NODES, PODS
from cluster.backups.kinds import CLAIMS, DEFINITIONS, definitions
from cluster.backups.standby.record import standby_name
from cluster.client.rest import ApiClient
from cluster.controller_manager.backups.controller import BackupController
from cluster.controller_manager.context import Context, ManagerSettings, SharedInformers
from cluster.fencing.node import NodeFences
from cluster.machinery.objects import Object, name_of
from cluster.machinery.status_errors import NotFound, ServiceUnavailable
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.peculiarities import Peculiarities
from tests.fakes.member.requests import NoSuchPath
from tests.federations.simulated.data_nodes import VOLUMES, Nodes
from tests.federations.simulated.data_restic import Storage
from tests.ports import free_port

NAMESPACE, NAME, CLAIM, FILE = "shop", "db", "data-db-0", "numbers"
Volume = tuple[int, ...]
_site: contextvars.ContextVar["Site | None"] = contextvars.ContextVar("site", default=None)


def current_site() -> "Site | None":
    """Return the site whose program is running."""
    return _site.get()


def returning_member(name: str, behaves: Peculiarities | None = None) -> FakeMember:
    """Return a member whose port no outgoing connection can take while it is down."""
    member = FakeMember(name, behaves)
    member._port = free_port()
    return member


def numbers_in(content: bytes) -> Volume:
    """A file that was only partly restored has zero bytes in place of numbers."""
    return tuple(int(word) for word in content.replace(b"\0", b" ").split() if word.isdigit())


def numbers_on(folder: Path) -> Volume:
    return numbers_in((folder / FILE).read_bytes()) if (folder / FILE).exists() else ()


@contextlib.contextmanager
def separate_clocks() -> Iterator[None]:
    """Add the error of a site's clock to the wall clock of its programs."""
    true_time = time.time
    with mock.patch.multiple(time, time=lambda: true_time() + (site.clock_error if (site := _site.get()) else 0)):
        yield


@dataclass(frozen=True)
class Write:
    """An acknowledged write."""

    number: int
    site: str
    time: float
    """By a correct clock."""


async def _serve(member: FakeMember, method, path, *, params=None, body=None, headers=None, patient=True) -> bytes:
    """Serve a request without a socket, which saves most of its CPU time."""

    async def read() -> bytes:
        return body or b""

    headers = {"Content-Type": "application/json", "User-Agent": "hanse", **(headers or {})}
    url = SimpleNamespace(path=unquote(path), query=params or {})
    try:
        response = await member._serve(SimpleNamespace(rel_url=url, method=method, headers=headers, read=read))
    except NoSuchPath:
        raise NotFound("404 page not found") from None
    return response.body


def without_sockets(members: Iterable[FakeMember]) -> contextlib.AbstractContextManager:
    """Let all clients use sockets to these members only for watches."""
    by_url, send = {member.url: member for member in members}, ApiClient.request

    async def request(client: ApiClient, method, path, **arguments) -> bytes:
        if (member := by_url.get(client.server)) is None:
            return await send(client, method, path, **arguments)
        await asyncio.sleep(0)
        if member._listener is None:
            client._disconnected = True
            raise ServiceUnavailable(f"{method} {path}: connection refused")
        client._mark_reachable()
        return await _serve(member, method, path, **arguments)

    return mock.patch.object(ApiClient, "request", request)


class _LocalClient(ApiClient):
    """The client of a program in the site."""

    def __init__(self, server: FakeMember, is_connected: Callable[[], bool]) -> None:
        super().__init__(server.config)
        self._member, self._is_connected = server, is_connected

    async def request(self, method, path, **arguments) -> bytes:
        await asyncio.sleep(0)
        if not self._is_connected():
            raise ServiceUnavailable(f"{method} {path}: connection refused")
        return await _serve(self._member, method, path, **arguments)


class Site:
    """`member` serves the federation, and another listener with the same objects serves the site's own programs."""

    def __init__(self, member: FakeMember, storage: Storage, writes: list[Write]) -> None:
        self.member, self.name, self._storage, self._writes = member, member.name, storage, writes
        self.nodes = Nodes(member, storage, lambda pod: pod["metadata"]["uid"] != self._process.get("uid"))
        self.has_power = self.has_api = self.is_connected = True
        self.publishes_pool = False
        self.clock_error = 0.0
        self._inside = returning_member(member.name, member.behaves)
        self._inside.api = member.api
        self._process: Mapping = {}
        """The UID of the database's Pod and its directory, while it runs."""
        self._pod: Object | None = None
        self._fences: NodeFences | None = None
        self._boots, self._changing = 0, asyncio.Lock()
        self._programs: dict[str, tuple[asyncio.Task, ApiClient]] = {}
        for definition in definitions():
            member.put(DEFINITIONS, definition)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with self._inside:
            self._start_programs()
            try:
                yield
            finally:
                await self._kill(*self._programs)

    # What the site has.

    @property
    def has_database(self) -> bool:
        """Whether it accepts writes."""
        return self.has_power and bool(self._process)

    @property
    def volume(self) -> Volume:
        return self.claims().get(CLAIM, ())

    def claim(self, name: str = CLAIM) -> Object | None:
        return self.member.get(CLAIMS, name, NAMESPACE)

    def folder(self, claim: Object) -> Path:
        return self._storage.volume(claim["spec"]["volumeName"])

    def claims(self) -> dict[str, Volume]:
        bound = [claim for claim in self.member.objects(CLAIMS, NAMESPACE) if claim["status"].get("phase") == "Bound"]
        return {name_of(claim): numbers_on(self.folder(claim)) for claim in bound}

    def volumes(self) -> list[Volume]:
        return [numbers_on(self._storage.volume(name_of(volume))) for volume in self.member.objects(VOLUMES)]

    def copies(self) -> list[Volume]:
        """Return the instant copies of the warm standby's claim."""
        volume = (self.claim(standby_name(CLAIM)) or {"spec": {}})["spec"].get("volumeName", "")
        return [numbers_in(files.get(FILE, b"")) for _, files in self._storage.instant_copies[volume].values()]

    def tick(self) -> None:
        """Run for a second."""
        if not self.has_power:
            return
        if self.has_database:
            self._writes.append(write := Write(len(self._writes), self.name, time.time()))
            with (self._process["folder"] / FILE).open("a") as file:
                file.write(f"{write.number}\n")
        if self.has_api:
            self._pod = self.member.get(PODS, f"{NAME}-0", NAMESPACE)
        self._follow_pod()
        if self.has_api:
            self.nodes.reconcile()
            self._start_programs()
            if self.publishes_pool and int(asyncio.get_running_loop().time()) % 60 == 0:
                self.nodes.publish_pool()

    def _follow_pod(self) -> None:
        """The node knows only what it last heard from its API server."""
        pod = self._pod
        if pod is None or pod["metadata"].get("deletionTimestamp") or not pod["spec"].get("nodeName"):
            self._process = {}
        elif pod["metadata"]["uid"] != self._process.get("uid"):
            may_start = self._fences and self._fences.synced.is_set() and not self._fences.refusal(pod)
            self._process = {"uid": pod["metadata"]["uid"], "folder": self.folder(self.claim())} if may_start else {}

    # Faults.

    async def change(self, *, power: bool | None = None, api: bool | None = None, link: bool | None = None) -> None:
        """Switch the power, the API server, or the connection to the federation on or off."""
        had_power = self.has_power
        self.has_power = self.has_power if power is None else power
        self.has_api = self.has_api if api is None else api
        self.is_connected = self.is_connected if link is None else link
        async with self._changing:
            is_serving = self.has_power and self.has_api
            await (self._inside.come_back() if is_serving else self._inside.crash())
            await (self.member.come_back() if is_serving and self.is_connected else self.member.crash())
        if had_power and not self.has_power:
            self._process, self._pod, self._boots = {}, None, self._boots + 1
            await self._kill(*self._programs)
        self._start_programs()

    async def restart(self, program: str) -> None:
        """Kill the `controller` or the `kubelet`. The database keeps running."""
        await self._kill(program)
        self._start_programs()

    def destroy_volume(self) -> None:
        """Lose the disk of the database, and delete its claim and its Pod as an administrator then would."""
        if (claim := self.claim()) and claim["spec"].get("volumeName"):
            (self.folder(claim) / FILE).unlink(missing_ok=True)
            self._storage.instant_copies.pop(claim["spec"]["volumeName"], None)
            self._process, self._pod = {}, None
            self.nodes.delete(CLAIMS, claim)
            for pod in self.member.objects(PODS, NAMESPACE):
                if CLAIM.encode() in orjson.dumps(pod["spec"].get("volumes")):
                    self.nodes.delete(PODS, pod)

    # Programs.

    async def run_command(self, command: Callable[[ApiClient], Awaitable[None]], seconds: float) -> None:
        """Run a command against the site's API, and kill it after some seconds."""
        self._start(name := f"command {id(command)}", command)
        try:
            await asyncio.wait([self._programs[name][0]], timeout=seconds)
        finally:
            await self._kill(name)

    def _start_programs(self) -> None:
        if self.has_power:
            self._start("controller", self._control_backups)
            if self.member.api.store.objects(NODES):
                self._start("kubelet", self._enforce_fences)

    async def _enforce_fences(self, client: ApiClient) -> None:
        async def running() -> set[str]:
            return {self._process["uid"]} if self._process else set()

        async def stop(uids: set[str]) -> None:
            self._process = {} if self._process.get("uid") in uids else self._process

        self._fences = NodeFences(
            client,
            self.name,
            self._storage.folder / f"{self.name}-fences.json",
            pods=lambda: [self._pod] if self._pod else [],
            running=running,
            stop=stop,
            boot_id=str(self._boots),
        )
        try:
            await self._fences.run()
        finally:
            self._fences = None

    async def _control_backups(self, client: ApiClient) -> None:
        await BackupController(Context(client, SharedInformers(client), ManagerSettings())).run()

    def _start(self, name: str, program: Callable[[ApiClient], Awaitable[None]]) -> None:
        if name in self._programs:
            return
        # A killed program cannot clean up, because its client no longer works.
        client = _LocalClient(
            self._inside, lambda: self.has_power and self.has_api and self._programs.get(name, (0, 0))[1] is client
        )
        context = contextvars.copy_context()
        context.run(_site.set, self)
        self._programs[name] = asyncio.create_task(program(client), context=context), client

    async def _kill(self, *names: str) -> None:
        for task, client in [self._programs.pop(name) for name in names if name in self._programs]:
            task.cancel()
            await asyncio.wait([task])
            await client.close()
            if not task.cancelled():
                task.result()
