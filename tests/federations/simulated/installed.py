"""
A simulated federation with the files and flags of `federate init`, for the tests of agents and for kubectl.

Both need TLS to authenticate, so it is turned on for the API server when the first of them is used.
"""

import asyncio
import concurrent.futures
import contextlib
import os
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from unittest import mock

from cluster.client.kubeconfig import ClientConfig, load_kubeconfig
from cluster.client.rest import ApiClient
from federation.agent.__main__ import parse
from federation.agent.agent import run
from federation.agent.login import AgentOptions
from federation.host import members
from federation.host.home import Home
from federation.membership.tokens import authority_data
from tests.federations.simulated.stack import Stack, background, running
from tests.integration.federation.agents import prepared
from tests.integration.federation.processes import Endpoint

_STEP_SECONDS = 0.05


class InstalledStack(Stack):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder, None)
        federation, argv = prepared(folder)
        self.home = Home(federation.name)
        self.config = load_kubeconfig(federation.kubeconfig)
        self.api = ApiClient(self.config)
        self._endpoint = Endpoint(folder, federation.url, federation.kubeconfig)
        self._flags = {service: [word for word in words if word.startswith("--")] for service, words in argv.items()}

    def apiserver_flags(self) -> list[str]:
        return [*self._flags["apiserver"], self.store_flag]

    async def start_manager(self, *flags: str) -> None:
        await super().start_manager(*self._flags["controller-manager"], *flags)

    async def invite(self, name: str) -> members.InviteResult:
        """Register a member as `federate join --pull` does."""
        await self.use_tls(self.config)
        return await members.invite(self.home, name, None, None, "")

    async def try_kubectl(self, *arguments: str) -> "subprocess.CompletedProcess[str]":
        """Run kubectl. Meanwhile, virtual time passes no faster than real time."""
        await self.use_tls(self.config)
        with concurrent.futures.ThreadPoolExecutor(1) as thread:
            command = thread.submit(self._endpoint.kubectl, *arguments)
            while (await asyncio.to_thread(concurrent.futures.wait, [command], _STEP_SECONDS)).not_done:  # noqa: ASYNC110
                await asyncio.sleep(_STEP_SECONDS)
        return command.result()

    async def kubectl(self, *arguments: str) -> str:
        """Run kubectl, require success and return its output."""
        done = await self.try_kubectl(*arguments)
        assert done.returncode == 0, (arguments, done.stdout, done.stderr)
        return done.stdout


@contextlib.asynccontextmanager
async def installed_apiserver(folder: Path) -> AsyncIterator[InstalledStack]:
    """Yield a federation without members, whose controller manager has not been started."""
    with mock.patch.dict(os.environ, HANSE_HOME=str(folder)):
        async with running(InstalledStack(folder)) as stack:
            yield stack


def agent(member: ClientConfig, arguments: list[str]) -> contextlib.AbstractAsyncContextManager[asyncio.Task]:
    """Run an agent with these flags during the block."""
    flags = parse(arguments)
    pins = tuple(flags.discovery_token_ca_cert_hash)
    options = AgentOptions(
        flags.cluster, flags.federation_server, flags.token_file, pins, member.servers[0], authority_data(member)
    )
    return background(run(options, member))
