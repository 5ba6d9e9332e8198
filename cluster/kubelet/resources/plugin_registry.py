"""
Discover and register plugins that create a socket in the kubelet's plugin registry directory.

Source: upstream pkg/kubelet/pluginmanager. Device plugins register differently (device_plugins.py).
"""

import asyncio
import logging
import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol

from google.protobuf.message import DecodeError

from cluster.clock import monotonic
from cluster.kubelet.generated import dra_pb2 as api
from cluster.net.grpc.channel import Channel
from cluster.net.grpc.errors import GrpcError

log = logging.getLogger(__name__)

POLL_INTERVAL = 1.0
CALL_SECONDS = 5.0
RETRY_SECONDS = 5.0
"""Delay before a registration that has failed is tried again."""
_SERVICE = "/pluginregistration.Registration/"


class PluginRefused(Exception):
    """The plugin is rejected. The message is sent to the plugin."""


class PluginFailed(PluginRefused):
    """The plugin is rejected for now. The message is sent to the plugin, and registration is retried."""


class PluginNotReady(Exception):
    """The plugin or the apiserver is not responding yet. Registration is retried."""


class PluginHandler(Protocol):
    """Handles the plugins of one type."""

    async def register(self, name: str, endpoint: str, versions: Sequence[str]) -> None:
        """Register a plugin. Raises PluginRefused or PluginNotReady."""

    async def deregister(self, name: str, endpoint: str) -> None: ...


class PluginRegistry:
    def __init__(self, directory: Path, handlers: Mapping[str, PluginHandler]) -> None:
        """`handlers` are keyed by plugin type, such as `DRAPlugin`."""
        self._directory, self._handlers = directory, handlers
        self._known: dict[tuple[Path, int], tuple[str, str, str]] = {}
        """Socket -> (type, name, endpoint) of its plugin. The strings are empty for a rejected plugin."""
        self._handshakes: dict[Path, asyncio.Task[None]] = {}
        self._retry_at: dict[Path, float] = {}

    async def run(self) -> None:
        try:
            while True:
                try:
                    await self._start_handshakes()
                except OSError as error:
                    log.warning("cannot scan the plugin registry: %s", error)
                await asyncio.sleep(POLL_INTERVAL)
        finally:
            for task in self._handshakes.values():
                task.cancel()
            await asyncio.gather(*self._handshakes.values(), return_exceptions=True)

    async def scan(self) -> None:
        """Register new sockets and deregister removed ones. Raises OSError."""
        await self._start_handshakes()
        await asyncio.gather(*self._handshakes.values())

    async def _start_handshakes(self) -> None:
        """Each handshake has its own task, so that a plugin that does not respond delays no other."""
        existing = await asyncio.to_thread(self._sockets)
        for path in [path for path, task in self._handshakes.items() if task.done()]:
            self._handshakes.pop(path).result()
        in_progress = set(self._handshakes)
        for socket in list(self._known):
            if socket not in existing or monotonic() >= self._retry_at.get(socket[0], math.inf):
                self._retry_at.pop(socket[0], None)
                kind, name, endpoint = self._known.pop(socket)
                if kind:
                    log.info("%s %s was removed", kind, name)
                    await self._handlers[kind].deregister(name, endpoint)
        for socket in sorted(existing - self._known.keys()):
            if socket[0] not in in_progress:
                self._handshakes[socket[0]] = asyncio.create_task(self._register(socket), name=f"plugin {socket[0]}")

    async def _register(self, socket: tuple[Path, int]) -> None:
        try:
            self._known[socket] = await self._handshake(socket[0])
        except (GrpcError, DecodeError, PluginNotReady) as error:
            self._retry_at.pop(socket[0], None)
            log.debug("cannot register the plugin at %s, will retry: %s", socket[0], error)

    def _sockets(self) -> set[tuple[Path, int]]:
        """Return the sockets with their creation times, so that a restarted plugin is detected. Blocking."""
        self._directory.mkdir(mode=0o750, parents=True, exist_ok=True)
        return {
            (entry, entry.stat().st_ctime_ns)  # the inode number may be reused
            for entry in self._directory.rglob("*")
            if not entry.name.startswith(".") and entry.is_socket()
        }

    async def _handshake(self, socket: Path) -> tuple[str, str, str]:
        """Run the registration handshake. Raises GrpcError, DecodeError or PluginNotReady."""
        channel = Channel(f"unix://{socket}")
        try:
            info = api.PluginInfo.FromString(await channel.unary(f"{_SERVICE}GetInfo", b"", CALL_SECONDS))
            endpoint = info.endpoint or str(socket)
            error = ""
            try:
                if info.type not in self._handlers:
                    raise PluginRefused(f"no handler registered for plugin type: {info.type} at socket {socket}")
                await self._handlers[info.type].register(info.name, endpoint, info.supported_versions)
            except PluginRefused as rejection:
                error = str(rejection)
                if isinstance(rejection, PluginFailed):
                    error = f"RegisterPlugin error -- plugin registration failed with err: {rejection}"
                    self._retry_at[socket] = monotonic() + RETRY_SECONDS
                log.warning("rejected plugin %s: %s", info.name, error)
            reported = api.RegistrationStatus(plugin_registered=not error, error=error)
            await channel.unary(f"{_SERVICE}NotifyRegistrationStatus", reported.SerializeToString(), CALL_SECONDS)
        finally:
            await channel.close()
        return ("", "", "") if error else (info.type, info.name, endpoint)
