"""
A whole federation in one process and in virtual time: the real API server and controllers, and fake members.

All connections use loopback sockets, which deliver data before the clock can advance.
"""

import asyncio
import contextlib
import shutil
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from pathlib import Path
from unittest import mock

from cluster.apiserver.app import Apiserver
from cluster.apiserver.flags import options
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.store.embedded.writer import Writer
from federation.apiserver.profile import profile
from federation.controller_manager import __main__ as manager
from federation.membership.join import join
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.peculiarities import Peculiarities
from tests.ports import free_port

TENANT = "tenant"
_TOKENS = f'admin,admin,1,"system:masters"\n{TENANT},{TENANT},2\n'


@contextlib.contextmanager
def _store_takes_no_time() -> Iterator[None]:
    """Keep the event loop busy while the store's thread works, so that the clock does not jump."""
    submit, close = Writer.submit, Writer.close

    def hold(future: asyncio.Future) -> asyncio.Future:
        if not future.done():
            time.sleep(0.0001)
            future.get_loop().call_soon(hold, future)
        return future

    with (
        mock.patch.object(Writer, "submit", lambda self, work: hold(submit(self, work))),
        mock.patch.object(Writer, "close", lambda self: hold(asyncio.ensure_future(close(self)))),
    ):
        yield


class Stack:
    """`admin` and `tenant` are clients of the federation. They survive restarts."""

    def __init__(self, home: Path) -> None:
        self._home, self._port = home, free_port()
        self._running = contextlib.AsyncExitStack()
        self._config = ClientConfig(servers=(f"https://127.0.0.1:{self._port}",), token="admin", insecure=True)
        self.admin, self.tenant = ApiClient(self._config), ApiClient(replace(self._config, token=TENANT))
        self.members: dict[str, FakeMember] = {}
        (home / "data").mkdir()
        (home / "tokens.csv").write_text(_TOKENS)

    async def start(self) -> None:
        flags = [
            f"--etcd-servers=embedded://{self._home}/data/store.db?synchronous=normal",
            f"--secure-port={self._port}",
            "--bind-address=127.0.0.1",
            f"--cert-dir={self._home}/certs",
            f"--token-auth-file={self._home}/tokens.csv",
            "--authorization-mode=RBAC",
        ]
        await self._running.enter_async_context(Apiserver(options.parse(flags, "federation"), profile("prod")).run())
        client = await self._running.enter_async_context(ApiClient(self._config))
        settings = manager.parse(["--kubeconfig=unused", "--multicluster-services=false"])
        self._running.push_async_callback(_cancel, asyncio.create_task(manager.run_controllers(client, settings, None)))

    async def stop(self) -> None:
        await self._running.aclose()

    async def back_up(self) -> None:
        await self._copy("data", "backup")

    async def restore(self) -> None:
        await self._copy("backup", "data")

    async def _copy(self, source: str, target: str) -> None:
        await self.stop()
        shutil.rmtree(self._home / target, ignore_errors=True)
        shutil.copytree(self._home / source, self._home / target)
        await self.start()


async def _cancel(task: asyncio.Task) -> None:
    """Stop the controllers, and raise their exception if they have failed."""
    task.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await task


@contextlib.asynccontextmanager
async def running_stack(home: Path, names: tuple[str, ...]) -> AsyncIterator[Stack]:
    """Yield a federation with registered members, whose Deployments have no controller yet."""
    async with contextlib.AsyncExitStack() as exits:
        exits.enter_context(_store_takes_no_time())
        await asyncio.sleep(1)  # informers take the time 0 for "never"
        stack = Stack(home)
        for name in names:
            member = FakeMember(name, Peculiarities(ready=False, nodes=1))
            stack.members[name] = await exits.enter_async_context(member)
        exits.push_async_callback(stack.stop)
        await stack.start()
        for client in (stack.admin, stack.tenant):
            await exits.enter_async_context(client)
        for name, member in stack.members.items():
            await join(stack.admin, name, member.config)
        yield stack
