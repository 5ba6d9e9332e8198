"""The API server of a comparison. Both sides use Hanse's, so that only the compared components differ."""

import asyncio
import contextlib
import pathlib
import tempfile
from collections.abc import AsyncIterator
from dataclasses import dataclass

from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from tests.integration.control_plane_processes import ControlPlane, running


@dataclass(frozen=True)
class ApiServer:
    plane: ControlPlane
    client: ApiClient
    """An administrator's client."""

    @property
    def kubeconfig(self) -> pathlib.Path:
        return self.plane.kubeconfig

    @property
    def directory(self) -> pathlib.Path:
        """A temporary directory for logs and configuration files."""
        return self.plane.home


@contextlib.asynccontextmanager
async def running_api_server(*flags: str) -> AsyncIterator[ApiServer]:
    """Run etcd and an API server with additional flags, each in its own process. No controller runs."""
    async with contextlib.AsyncExitStack() as stack:
        home = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="hanse-compare-")))
        plane = await asyncio.to_thread(stack.enter_context, running(home, apiserver_flags=flags))
        client = await stack.enter_async_context(ApiClient(load_kubeconfig(plane.kubeconfig)))
        yield ApiServer(plane, client)
