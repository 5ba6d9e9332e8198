"""
A site: a fake member with the real backup controller and stand-in, machines, and Pods that append numbers to files.

Its power, its API server, its connection to the federation, its clock and each machine can fail separately.
"""

import asyncio
import base64
import contextlib
import contextvars
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from unittest import mock
from urllib.parse import unquote

from cluster.api.resources import CONFIG_MAPS, PODS, SECRETS
from cluster.api.storage import replicas
from cluster.api.storage.local_volumes import host_of_volume
from cluster.client.rest import ApiClient
from cluster.controller_manager.backups.controller import BackupController
from cluster.controller_manager.context import Context, ManagerSettings, SharedInformers
from cluster.controller_manager.replicas.controller import ReplicaController
from cluster.data.applications.changes.claims import VOLUMES
from cluster.data.applications.workloads import mounted_claims
from cluster.data.kinds import CLAIMS, DEFINITIONS, SESSION, definitions
from cluster.data.points.series import is_replaced
from cluster.data.protection.settings import Protection
from cluster.data.replicas.survival import needs_replica
from cluster.data.standbys.record import decode_copy, standby_name
from cluster.machinery.objects import Key, Object, labels_of, name_of
from cluster.machinery.status_errors import NotFound, ServiceUnavailable
from federation.dns.probes.attempt import Rejection
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.peculiarities import Peculiarities
from tests.fakes.member.requests import NoSuchPath
from tests.federations.simulated.data_machines import Machine, Process
from tests.federations.simulated.data_nodes import Nodes
from tests.federations.simulated.data_quorum import majority_among, size_of
from tests.federations.simulated.data_restic import Storage
from tests.federations.simulated.data_routes import HTTP_PORT, endpoints, service_at
from tests.ports import free_port

NAMESPACE, NAME, CLAIM, FILE = "shop", "db", "data-db-0", "numbers"
QUORUM = "data-db"
"""In place of a claim: the most recent file of the members of a quorum database."""
JOURNAL = "journal"
FEDERATION = "federation"
COPY_SECONDS = 40
Volume = tuple[int, ...]
_place: contextvars.ContextVar[tuple["Site | None", str]] = contextvars.ContextVar("place", default=(None, FEDERATION))


def current_place() -> str:
    """Return where the running program is: its node, its site if it belongs to the control plane, or FEDERATION."""
    return _place.get()[1]


def returning_member(name: str, behaves: Peculiarities | None = None) -> FakeMember:
    """Return a member whose port no outgoing connection can take while it is down."""
    member = FakeMember(name, behaves)
    member._port = free_port()
    return member


def numbers_in(content: bytes) -> Volume:
    """A file that was only partly restored has zero bytes in place of numbers."""
    return tuple(int(word) for word in content.replace(b"\0", b" ").split() if word.isdigit())


def workload_of(pod: Object) -> str:
    """A Pod may have no labels, but its container has the name of its workload."""
    return pod["spec"]["containers"][0]["name"]


def _content(folder: Path) -> bytes:
    return (folder / FILE).read_bytes() if (folder / FILE).exists() else b""


def numbers_on(folder: Path) -> Volume:
    return numbers_in(_content(folder))


@contextlib.contextmanager
def separate_clocks() -> Iterator[None]:
    """Add the error of a site's clock to the wall clock of its programs."""
    true_time = time.time
    with mock.patch.multiple(time, time=lambda: true_time() + (site.clock_error if (site := _place.get()[0]) else 0)):
        yield


@dataclass(frozen=True)
class Write:
    """An acknowledged write."""

    number: int
    site: str
    time: float
    """By a correct clock."""
    claim: str = CLAIM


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
        await asyncio.sleep(member.behaves.latency)
        if member._listener is None:
            client._disconnected = True
            raise ServiceUnavailable(f"{method} {path}: connection refused")
        client._mark_reachable()
        headers = {**client.credentials(), **(arguments.pop("headers", None) or {})}
        return await _serve(member, method, path, headers=headers, **arguments)

    return mock.patch.object(ApiClient, "request", request)


class _LocalClient(ApiClient):
    """The client of a program in the site."""

    def __init__(self, server: FakeMember, is_connected: Callable[[], bool]) -> None:
        super().__init__(server.config)
        self._member, self._is_connected = server, is_connected

    async def request(self, method, path, **arguments) -> bytes:
        await asyncio.sleep(self._member.behaves.latency)
        if not self._is_connected():
            raise ServiceUnavailable(f"{method} {path}: connection refused")
        return await _serve(self._member, method, path, **arguments)


class Site:
    """`member` serves the federation, and another listener with the same objects serves the site's own programs."""

    def __init__(self, member: FakeMember, storage: Storage, writes: list[Write]) -> None:
        self.member, self.name, self._storage, self._writes = member, member.name, storage, writes
        self.nodes = Nodes(member, storage)
        self.nodes.added = lambda name: self.machines.update({name: Machine(name, member, storage)})
        self.machines: dict[str, Machine] = {}
        self.has_power = self.has_api = self.is_connected = True
        self.peers: Mapping[str, Site] = {}
        self.twin: Site | None = None
        """A site that has the same faults."""
        self.has_peers = True
        """Whether its replicas reach the other sites, and theirs reach it."""
        self.publishes_pool = self.is_protected = False
        self.writes_every_claim = False
        """Otherwise only CLAIM gets numbers."""
        self.has_journal = False
        """Whether its Pods also rewrite a small file, which shrinks at each start and twice a minute."""
        self.namespaces = (NAMESPACE,)
        """Those of the application."""
        self.is_idle = False
        """Its Pods write nothing."""
        self.started: list[Object] = []
        """A Pod of the application for each time that its process has started."""
        self.answers: Callable[[], bool] = lambda: self.has_database
        """Whether the application passes a probe."""
        self.clock_error = 0.0
        self._has_quorum = False
        self._records: tuple[object, Mapping[str, replicas.Record]] = None, {}
        member.behaves.ready, member.behaves.ends_gracefully = False, self._ends_gracefully
        self._inside = returning_member(member.name, member.behaves)
        self._inside.api = member.api
        self._changing = asyncio.Lock()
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

    def lose_apis(self, *versions: str) -> None:
        """Make these group versions unavailable, and no others."""
        self.member.behaves.dead_apis = versions
        self.member.api.refresh()

    # What the site has.

    @property
    def has_database(self) -> bool:
        """Whether it accepts writes."""
        single = (process for process in self.processes() if CLAIM in process.folders and not size_of(process))
        return any(not process.is_frozen for process in single) or bool(majority_among(self.processes()))

    @property
    def volume(self) -> Volume:
        """The writes that the database has."""
        return self.numbers(QUORUM if self._has_quorum else CLAIM)

    def request(self, port: int = HTTP_PORT, path: str = "/") -> str:
        """Send a request to the site's load balancer, and return the error of a probe or an empty string."""
        if not self.has_power or not any(machine.has_power for machine in self.machines.values()):
            return "timed out"
        if (service := service_at(self.member, NAMESPACE, port, path)) is None:
            return Rejection("HTTP status 404") if port == HTTP_PORT else "connection refused"
        ready, majority = endpoints(self.member, service), majority_among(self.processes())
        for process in self.processes():
            # A member without a majority still accepts connections.
            is_able = not size_of(process) or majority or port != HTTP_PORT
            if process.pod["metadata"]["uid"] in ready and not process.is_frozen and is_able:
                return ""
        return "HTTP status 503" if port == HTTP_PORT else "timed out"

    def processes(self) -> list[Process]:
        """Return those of the application."""
        running = (process for machine in self.machines.values() for process in machine.processes.values())
        return [process for process in running if self._is_application(process.pod)]

    def pods(self) -> list[Object]:
        return list(filter(self._is_application, self.member.objects(PODS)))

    def _is_application(self, pod: Object) -> bool:
        return pod["metadata"]["namespace"] in self.namespaces and SESSION not in labels_of(pod)

    def claim(self, name: str = CLAIM) -> Object | None:
        return next(filter(None, (self.member.get(CLAIMS, name, namespace) for namespace in self.namespaces)), None)

    def folder(self, claim: Object) -> Path:
        return self._storage.volume(self._directory(claim["spec"]["volumeName"]))

    def _directory(self, volume: str) -> str:
        return self._storage.directory(volume, self._host(volume)) if volume in self._storage.roles else volume

    def node_of(self, claim: str = CLAIM) -> str:
        """Return the node that has the claim's current files."""
        return self._host(self.claim(claim)["spec"]["volumeName"])

    def _host(self, volume: str) -> str:
        record, stored = self.records().get(volume), self.member.get(VOLUMES, volume)
        return record.node if record else host_of_volume(stored) if stored else ""

    def records(self) -> Mapping[str, replicas.Record]:
        """Return those of the replicated volumes."""
        stored = self.member.api.store.get(CONFIG_MAPS, Key(replicas.NAMESPACE, replicas.NAME))
        if stored is not self._records[0]:
            self._records = stored, replicas.records_in(stored and stored.decode(CONFIG_MAPS))
        return self._records[1]

    def record(self, claim: str = CLAIM) -> replicas.Record | None:
        return self.records().get((self.claim(claim) or {"spec": {}})["spec"].get("volumeName"))

    def numbers(self, name: str) -> Volume:
        if name == QUORUM:
            files = [numbers for claim, numbers in self.claims().items() if claim.rpartition("-")[0] == QUORUM]
            serving = [numbers_on(*member.folders.values()) for member in majority_among(self.processes())]
            return max(serving or files, key=lambda numbers: numbers[-1:], default=())
        claim = self.claim(name)
        return numbers_on(self.folder(claim)) if claim and claim["status"].get("phase") == "Bound" else ()

    def claims(self) -> dict[str, Volume]:
        claims = (claim for namespace in self.namespaces for claim in self.member.objects(CLAIMS, namespace))
        bound = (claim for claim in claims if claim["status"].get("phase") == "Bound")
        return {name_of(claim): numbers_on(self.folder(claim)) for claim in bound}

    def volumes(self) -> list[Volume]:
        """Return the files of all volumes, also those that a promotion has left on a node."""
        roles, names = self._storage.roles, map(name_of, self.member.objects(VOLUMES))
        directories = [self._storage.directory(name, node) for name in names for node in roles.get(name, [""])]
        return [numbers_on(self._storage.volume(directory)) for directory in directories]

    def replaced(self) -> list[Volume]:
        """Return the files that restores have replaced in place."""
        points = (self._storage.points[self._directory(name_of(each))] for each in self.member.objects(VOLUMES))
        return [numbers_in(own[name][1].get(FILE, b"")) for own in points for name in own if is_replaced(name)]

    def with_points(self) -> Iterator[tuple[str, str]]:
        """Yield the node and the directory of each volume that gets recovery points."""
        for claim in self.member.objects(CLAIMS):
            volume, storage_class = claim["spec"].get("volumeName"), claim["spec"].get("storageClassName")
            machine = (
                self.machines.get(self._host(volume)) if storage_class in ("instant", "replicated") and volume else None
            )
            if machine and machine.has_power and machine.has_kubelet and needs_replica(claim):
                yield machine.name, self._directory(volume)

    def copies(self, claim: str = CLAIM, schedule: str = NAME) -> list[Volume]:
        """Return the instant copies of the warm standby's claim."""
        record = self.member.get(SECRETS, standby_name(schedule), NAMESPACE)
        encoded = record and record["data"].get("record")
        volume = encoded and decode_copy(base64.b64decode(encoded), "the record").volumes.get(claim)
        copies = self._storage.instant_copies[self._directory(volume)]
        return [numbers_in(files.get(FILE, b"")) for _, files in copies.values()]

    def tick(self) -> None:
        """Run for a second."""
        if not self.has_power:
            return
        self._storage.take_points(self)
        if members := majority_among(self.processes()):
            self._write_together([folder for member in members for folder in member.folders.values()])
        for process in self.processes():
            self._has_quorum |= bool(size_of(process))
            if process.is_frozen or size_of(process):
                continue
            if process.primary not in ("", self.name, *self.peers):
                process.is_ready = False
            elif process.primary not in ("", self.name):
                self._replicate(process, self.peers[process.primary])
            elif not self.is_idle:
                self._write(process)
        if self.has_api:
            self.nodes.without_runtime = {name for name, machine in self.machines.items() if not machine.has_runtime}
            self.nodes.reconcile()
        for machine in self.machines.values():
            if machine.has_power:
                started = machine.tick(has_api=self.has_api and machine.is_connected)
                self.started += [process.pod for process in started if self._is_application(process.pod)]
        if self.has_api:
            self._start_programs()
            if self.publishes_pool and int(asyncio.get_running_loop().time()) % 60 == 0:
                self.nodes.publish_pool()

    def _write(self, process: Process) -> None:
        for claim, folder in process.folders.items():
            if (claim == CLAIM or self.writes_every_claim) and folder.exists():
                self._writes.append(write := Write(len(self._writes), self.name, time.time(), claim))
                with (folder / FILE).open("a") as file:
                    file.write(f"{write.number}\n")
                if self.has_journal:
                    (folder / JOURNAL).write_bytes(b"." * 100 * (process.seconds % 30))

    def _write_together(self, folders: list[Path]) -> None:
        """The members of a quorum database catch up with the one that has the latest write, and add the next."""
        contents = {folder: _content(folder) for folder in folders if folder.exists()}
        latest = max(contents.values(), key=lambda content: numbers_in(content[-20:])[-1:], default=b"")
        if len(contents) == len(folders) and not self.is_idle:
            self._writes.append(write := Write(len(self._writes), self.name, time.time(), QUORUM))
            latest += b"%d\n" % write.number
        for folder, content in contents.items():
            if content != latest:
                (folder / FILE).write_bytes(latest)

    def _replicate(self, process: Process, primary: "Site") -> None:
        """A replica is ready while it has all writes. It needs COPY_SECONDS to begin again."""
        sources = [other for other in primary.processes() if other.folders.keys() == process.folders.keys()]
        process.is_ready = bool(sources) and self.has_peers and primary.has_peers
        for claim, folder in process.folders.items() if process.is_ready else ():
            own, wanted = (_content(each) for each in (folder, sources[0].folders[claim]))
            if wanted.startswith(own) and (own or process.seconds >= COPY_SECONDS):
                (folder / FILE).write_bytes(wanted)
            else:
                process.is_ready = False

    def _ends_gracefully(self, pod: Object) -> bool:
        """A copy Pod ends immediately if its node answers."""
        return SESSION not in labels_of(pod) or pod["spec"]["nodeName"] in self._storage.silent_nodes

    # Faults.

    async def change(self, *, power: bool | None = None, api: bool | None = None, link: bool | None = None) -> None:
        """Switch the power, the API server, or the connection to the federation on or off."""
        if self.twin:
            await self.twin.change(power=power, api=api, link=link)
        had_power = self.has_power
        self.has_power = self.has_power if power is None else power
        self.has_api = self.has_api if api is None else api
        self.is_connected = self.is_connected if link is None else link
        if had_power and not self.has_power:
            for machine in self.machines.values():
                machine.switch_off()
        async with self._changing:
            is_serving = self.has_power and self.has_api
            await (self._inside.come_back() if is_serving else self._inside.crash())
            await (self.member.come_back() if is_serving and self.is_connected else self.member.crash())
        if had_power and not self.has_power:
            await self._kill(*self._programs)
        self._start_programs()

    async def change_node(
        self,
        name: str,
        *,
        power: bool | None = None,
        link: bool | None = None,
        kubelet: bool | None = None,
        runtime: bool | None = None,
    ) -> None:
        """Switch a node's power, route to the API server, kubelet or runtime. The site notices after GRACE_SECONDS."""
        if self.twin:
            await self.twin.change_node(name, power=power, link=link, kubelet=kubelet, runtime=runtime)
        machine = self.machines[name]
        machine.has_runtime = machine.has_runtime if runtime is None else runtime
        if kubelet not in (None, machine.has_kubelet):
            machine.has_kubelet = kubelet
        machine.has_power = machine.has_power if power is None else power
        machine.is_connected = machine.is_connected if link is None else link
        silent = self._storage.silent_nodes
        (silent.discard if machine.has_power and machine.is_connected and machine.has_kubelet else silent.add)(name)
        if power is False:
            machine.switch_off()
            await self._kill(f"kubelet {name}")
        self._start_programs()

    async def restart(self, program: str) -> None:
        """Kill the `controller` or each `kubelet`. The database keeps running."""
        await self._kill(*(name for name in self._programs if name.startswith(program)))
        self._start_programs()

    async def protect(self, protection: Protection) -> None:
        """Turn on the protection of all namespaces, or change its settings."""
        self.member.put(SECRETS, protection.secret())
        if not self.is_protected:
            self.is_protected = True
            await self.restart("controller")

    def destroy_volume(self, name: str = CLAIM) -> None:
        """Lose the disk of a claim, and delete the claim and its Pods as an administrator then would."""
        if (claim := self.claim(name)) and claim["spec"].get("volumeName"):
            for file in (FILE, JOURNAL):
                (self.folder(claim) / file).unlink(missing_ok=True)
            self._storage.instant_copies.pop(self._directory(claim["spec"]["volumeName"]), None)
            self._storage.points.pop(self._directory(claim["spec"]["volumeName"]), None)
            self.nodes.delete(CLAIMS, claim)
            for pod in self.member.objects(PODS, claim["metadata"]["namespace"]):
                if any(mounted.startswith(name) for mounted in mounted_claims(pod).values()):
                    for machine in self.machines.values():
                        machine.forget(pod)
                    self.nodes.delete(PODS, pod)

    # Programs.

    @contextlib.contextmanager
    def on_node(self, node: str) -> Iterator[None]:
        """Run the block with the site's clock."""
        token = _place.set((self, node))
        try:
            yield
        finally:
            _place.reset(token)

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
            if self.nodes.has_replicas:
                self._start("controller of replicas", self._control_replicas)
            for machine in self.machines.values():
                if machine.has_power:
                    self._start(f"kubelet {machine.name}", machine.enforce_fences, machine)

    async def _control_backups(self, client: ApiClient) -> None:
        controller = BackupController(context := Context(client, SharedInformers(client), ManagerSettings()))
        async with asyncio.TaskGroup() as tasks:
            if self.is_protected:  # only the protection uses these informers
                tasks.create_task(context.informers.run())
                await context.informers.wait_synced()
            await controller.run()

    async def _control_replicas(self, client: ApiClient) -> None:
        controller = ReplicaController(context := Context(client, SharedInformers(client), ManagerSettings()))
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(context.informers.run())
            await context.informers.wait_synced()
            await controller.run()

    def _start(self, name: str, program: Callable[[ApiClient], Awaitable[None]], on: Machine | None = None) -> None:
        if name in self._programs:
            return

        def is_connected() -> bool:
            """A killed program cannot clean up, because its client no longer works."""
            is_alive = self.has_power and self._programs.get(name, (0, 0))[1] is client
            return is_alive and self.has_api and (on is None or on.is_connected)

        client, context = _LocalClient(self._inside, is_connected), contextvars.copy_context()
        context.run(_place.set, (self, on.name if on else self.name))
        self._programs[name] = asyncio.create_task(program(client), context=context), client

    async def _kill(self, *names: str) -> None:
        for task, client in [self._programs.pop(name) for name in names if name in self._programs]:
            task.cancel()
            await asyncio.wait([task])
            await client.close()
            if not task.cancelled():
                task.result()
