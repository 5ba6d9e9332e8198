"""
A whole federation in one process and in virtual time: the real API server and controllers, and fake or real members.

All connections use loopback sockets, which deliver data before the clock can advance.
"""

import asyncio
import contextlib
import contextvars
import shutil
import ssl
from collections.abc import AsyncIterator, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

from cluster.api.resources import CONFIG_MAPS, NAMESPACES
from cluster.apiserver.app import Apiserver
from cluster.apiserver.flags import options
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.single_process import control_plane
from cluster.store.embedded.writer import Writer
from federation.agent.cluster_status import report
from federation.agent.heartbeat import send_heartbeats
from federation.agent.propagation import propagate
from federation.agent.tunnel_client import serve_tunnels
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.apiserver.__main__ import federation_flags
from federation.apiserver.profile import profile
from federation.controller_manager import __main__ as manager
from federation.membership import agents
from federation.membership.join import join, wait_ready
from federation.upgrades import store_version
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.peculiarities import Peculiarities
from tests.federations.simulated.settling import tracking
from tests.federations.world import FakeFleet
from tests.ports import free_port
from tests.waiting import TIMEOUT

TENANT = "tenant"
_TOKENS = f'admin,admin,1,"system:masters"\n{TENANT},{TENANT},2\n'
_NO_CHECK_TIME = 0x200000  # X509_V_FLAG_NO_CHECK_TIME
_in_manager = contextvars.ContextVar("in_manager", default=False)


@contextlib.contextmanager
def _store_takes_no_time() -> Iterator[None]:
    """Stop the clock while the store's thread works."""
    submit, close, hold = Writer.submit, Writer.close, asyncio.get_running_loop().stop_clock_until
    with (
        mock.patch.object(Writer, "submit", lambda self, work: hold(submit(self, work))),
        mock.patch.object(Writer, "close", lambda self: hold(asyncio.ensure_future(close(self)))),
    ):
        yield


def _without_tls(except_ports: set[int]) -> contextlib.AbstractContextManager:
    """Skip TLS at both ends of other connections. Handshakes for the watches would take most of the CPU time."""
    loop = asyncio.get_running_loop()
    tls_transport = loop._make_ssl_transport

    def transport(sock, protocol, context, waiter=None, *, extra=None, server=None, **tls):
        if except_ports and (sock.getsockname() if tls.get("server_side") else sock.getpeername())[1] in except_ports:
            return tls_transport(sock, protocol, context, waiter, extra=extra, server=server, **tls)
        return loop._make_socket_transport(sock, protocol, waiter, extra=extra, server=server)

    return mock.patch.object(loop, "_make_ssl_transport", transport)


def _without_certificate_dates() -> contextlib.AbstractContextManager:
    """Keep OpenSSL from comparing the dates of certificates, which are in virtual time, with the real time."""
    wrap_bio = ssl.SSLContext.wrap_bio

    def wrap(context, *arguments, **keywords):
        context.verify_flags |= _NO_CHECK_TIME
        return wrap_bio(context, *arguments, **keywords)

    return mock.patch.object(ssl.SSLContext, "wrap_bio", wrap)


@contextlib.contextmanager
def _suspended_manager() -> Iterator[None]:
    """Postpone each step of the controller manager's tasks until the end of the block. Its sockets still buffer."""
    loop, run, postponed = asyncio.get_running_loop(), asyncio.Handle._run, []

    def run_or_postpone(handle: asyncio.Handle) -> None:
        if handle._context.get(_in_manager) and isinstance(getattr(handle._callback, "__self__", None), asyncio.Task):
            postponed.append(handle)
        else:
            run(handle)

    with mock.patch.object(asyncio.Handle, "_run", run_or_postpone):
        yield
    loop._ready.extend(postponed)


class Stack(FakeFleet):
    """`api` and `tenant` are clients of the federation. They survive restarts."""

    def __init__(self, home: Path, member_timeout: float | None) -> None:
        self._home, self._port, self._member_timeout = home, free_port(), member_timeout
        self._apiserver, self._manager = contextlib.AsyncExitStack(), contextlib.AsyncExitStack()
        self._suspension = contextlib.ExitStack()
        self._manager_flags: tuple[str, ...] = ()
        self.config = ClientConfig(servers=(f"https://127.0.0.1:{self._port}",), token="admin", insecure=True)
        super().__init__(api=ApiClient(self.config))
        self.tenant = ApiClient(replace(self.config, token=TENANT))
        self.tls_ports: set[int] = set()
        self.store_flag = f"--etcd-servers=embedded://{home}/data/store.db?synchronous=normal"
        (home / "data").mkdir()
        (home / "tokens.csv").write_text(_TOKENS)

    def apiserver_flags(self) -> list[str]:
        return [
            self.store_flag,
            "--federation-name=prod",
            f"--secure-port={self._port}",
            "--bind-address=127.0.0.1",
            f"--cert-dir={self._home}/certs",
            f"--token-auth-file={self._home}/tokens.csv",
            "--authorization-mode=RBAC",
        ]

    async def start_apiserver(self) -> None:
        parsed = options.parse(self.apiserver_flags(), "federation", federation_flags())
        server = Apiserver(parsed, profile(parsed.profile_flags["federation_name"], self._member_timeout))
        await self._apiserver.enter_async_context(own_task(server.run()))

    async def start_manager(self, *flags: str) -> None:
        """Start the controller manager. Without flags, it gets those of its last start."""
        self._manager_flags = flags or self._manager_flags
        client = await self._manager.enter_async_context(ApiClient(self.config))
        settings = manager.parse(["--kubeconfig=unused", *self._manager_flags])

        async def run() -> None:
            _in_manager.set(True)
            await manager.run_controllers(client, settings, None)

        await self._manager.enter_async_context(background(run()))

    def suspend_manager(self) -> None:
        """Stop the controller manager where it is, as the sleep of its machine does, until `wake_manager`."""
        self._suspension.enter_context(_suspended_manager())

    def wake_manager(self) -> None:
        self._suspension.close()

    async def use_tls(self, server: ClientConfig) -> None:
        """Use TLS for new connections to this server. The watches that are open by now need no handshake."""
        port = int(server.servers[0].rpartition(":")[2])
        if port not in self.tls_ports:
            await asyncio.sleep(2)  # the clock advances only when no connection is half established
            self.tls_ports.add(port)

    async def stop_manager(self) -> None:
        self.wake_manager()
        await self._manager.aclose()

    async def stop(self) -> None:
        async with self._apiserver:
            await self.stop_manager()

    async def add_real_members(self, *names: str, **settings: Any) -> dict[str, ApiClient]:
        """Start the controller manager and a `real_member` for each name, join them, and return their clients."""
        members = {name: await self.exits.enter_async_context(real_member(**settings)) for name in names}
        await self.start_manager()
        await self.join(members)
        return members

    async def join(self, members: Mapping[str, ApiClient]) -> None:
        """Join real members, and wait until they are Ready."""
        for name, member in members.items():
            await join(self.api, name, member.config)
        for name in members:
            cluster = await wait_ready(self.api, name, TIMEOUT)
            assert cluster["status"]["phase"] == "Ready", cluster

    async def add_idle_member(self, name: str) -> FakeMember:
        """Start a fake member whose workloads have no controller yet."""
        self.members[name] = await self.exits.enter_async_context(FakeMember(name, Peculiarities(ready=False, nodes=1)))
        return self.members[name]

    @contextlib.asynccontextmanager
    async def pulling(self, member: FakeMember, *, tunnel: bool = False) -> AsyncIterator[None]:
        """Run the loops of an agent with an agent's permissions, but with a token instead of a certificate."""
        name, head = member.name, {"apiVersion": CLUSTERS.api_version, "kind": CLUSTERS.kind}
        cluster = await self.api.create(CLUSTERS, {**head, "metadata": {"name": name}, "spec": {"syncMode": "Pull"}})
        groups, tokens = f"{agents.GROUP},{agents.uid_group(cluster['metadata']['uid'])}", self._home / "tokens.csv"
        tokens.write_text(f'{tokens.read_text()}{name},{agents.user_of(name)},{name},"{groups}"\n')
        # The agent's manifest creates this Namespace, whose mark shows whether the store was restored.
        member.put(NAMESPACES, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": SYSTEM_NAMESPACE}})
        await self._apiserver.aclose()  # it reads the tokens when it starts
        await self.start_apiserver()
        async with (
            ApiClient(replace(self.config, token=name), connections=0) as federation,
            ApiClient(member.config, connections=0) as own,
            background(send_heartbeats(federation, own, name, lambda: None)),
            background(report(federation, own, name)),
            background(propagate(federation, federation, own, name, ())),
            background(serve_tunnels(federation, own, name)) if tunnel else contextlib.nullcontext(),
        ):
            yield

    async def back_up(self) -> None:
        await self._copy("data", "backup")

    async def restore(self) -> None:
        await self._copy("backup", "data")

    async def rebuild(self) -> None:
        """Start again with an empty store."""
        (self._home / "nothing").mkdir(exist_ok=True)
        await self._copy("nothing", "data")

    async def _copy(self, source: str, target: str) -> None:
        await self.stop()
        shutil.rmtree(self._home / target, ignore_errors=True)
        shutil.copytree(self._home / source, self._home / target)
        await self.start_apiserver()
        await self.start_manager()


@contextlib.asynccontextmanager
async def background(work: Any) -> AsyncIterator[asyncio.Task]:
    """Run a coroutine during the block, and then raise its exception if it has failed."""
    task = asyncio.create_task(work)
    try:
        yield task
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


@contextlib.asynccontextmanager
async def own_task(context: contextlib.AbstractAsyncContextManager) -> AsyncIterator[Any]:
    """Enter and exit a context in one task, as task groups require. pytest uses two tasks for a fixture."""
    entered, finished = asyncio.get_running_loop().create_future(), asyncio.Event()

    async def hold() -> None:
        async with context as value:
            entered.set_result(value)
            await finished.wait()

    task = asyncio.create_task(hold())
    try:
        await asyncio.wait([entered, task], return_when=asyncio.FIRST_COMPLETED)
        yield entered.result() if entered.done() else task.result()
    finally:
        finished.set()
        await task


@contextlib.asynccontextmanager
async def running(stack: Stack) -> AsyncIterator[Stack]:
    """Start the stack's API server, and stop everything in the stack after the block."""
    with _store_takes_no_time(), _without_tls(stack.tls_ports), _without_certificate_dates(), tracking():
        await asyncio.sleep(1)  # informers take the time 0 for "never"
        async with stack.exits, contextlib.AsyncExitStack() as exits:
            exits.push_async_callback(stack.stop)
            await stack.start_apiserver()
            for client in (stack.api, stack.tenant):
                await exits.enter_async_context(client)
            yield stack


def running_apiserver(home: Path, member_timeout: float | None = None) -> contextlib.AbstractAsyncContextManager[Stack]:
    """Yield a federation without members, whose controller manager has not been started."""
    return running(Stack(home, member_timeout))


@contextlib.asynccontextmanager
async def running_federation(home: Path, members: Mapping[str, Peculiarities], *flags: str) -> AsyncIterator[Stack]:
    """Yield a federation whose fake members are Ready. `flags` are for the controller manager."""
    async with running_apiserver(home) as stack:
        for name, behaves in members.items():
            await stack.add(name, behaves)
        await stack.start_manager(*flags)
        await stack.wait_phase(*members)
        yield stack


@contextlib.asynccontextmanager
async def running_stack(home: Path, names: tuple[str, ...], pulling: str = "", zone: str = "") -> AsyncIterator[Stack]:
    """Yield a federation with joined members, whose workloads have no controller yet. One may be in pull mode."""
    async with running_apiserver(home) as stack, contextlib.AsyncExitStack() as exits:
        members = {name: await stack.add_idle_member(name) for name in names}
        if pulling:
            await exits.enter_async_context(stack.pulling(members.pop(pulling), tunnel=bool(zone)))
        await stack.start_manager("--multicluster-services=false", *[f"--dns-zone={zone}"] * bool(zone))
        for name, member in members.items():
            await join(stack.api, name, member.config)
        yield stack


@contextlib.asynccontextmanager
async def real_member(**settings: Any) -> AsyncIterator[ApiClient]:
    """Run a whole control plane with these `control_plane.Settings` next to a stack, and yield a client for it."""
    starting = control_plane.running(control_plane.Settings(secure_port=0, **settings), with_parts=True)
    async with own_task(starting) as plane, ApiClient.from_kubeconfig(plane.kubeconfig) as client:
        yield client


async def forget_version(federation: ApiClient) -> None:
    """Make the store look like that of Hanse 0.6.0 or earlier, so that the next controller manager converts it."""
    await federation.delete(CONFIG_MAPS, store_version.NAME, namespace=SYSTEM_NAMESPACE)
