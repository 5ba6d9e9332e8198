"""
Discover and register plugins that create a socket in the kubelet's plugin registry directory.

Source: upstream pkg/kubelet/pluginmanager. Device plugins register differently (device_plugins.py).
"""

import asyncio
import logging
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol

from google.protobuf.message import DecodeError

from cluster.kubelet.generated import dra_pb2 as api
from cluster.net.grpc.channel import Channel
from cluster.net.grpc.errors import GrpcError

log = logging.getLogger(__name__)

POLL_INTERVAL = 1.0
CALL_SECONDS = 5.0
_SERVICE = "/pluginregistration.Registration/"


class PluginRefused(Exception):
    """The plugin is rejected. The message is sent to the plugin."""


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

    async def run(self) -> None:
        while True:
            try:
                await self.scan()
            except OSError as error:
                log.warning("cannot scan the plugin registry: %s", error)
            await asyncio.sleep(POLL_INTERVAL)

    async def scan(self) -> None:
        """Register new sockets and deregister removed ones. Raises OSError."""
        existing = await asyncio.to_thread(self._sockets)
        for socket in self._known.keys() - existing:
            kind, name, endpoint = self._known.pop(socket)
            if kind:
                log.info("%s %s was removed", kind, name)
                await self._handlers[kind].deregister(name, endpoint)
        for socket in sorted(existing - self._known.keys()):
            try:
                self._known[socket] = await self._handshake(socket[0])
            except (GrpcError, DecodeError, PluginNotReady) as error:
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
                log.warning("rejected plugin %s: %s", info.name, error)
            reported = api.RegistrationStatus(plugin_registered=not error, error=error)
            await channel.unary(f"{_SERVICE}NotifyRegistrationStatus", reported.SerializeToString(), CALL_SECONDS)
        finally:
            await channel.close()
        return ("", "", "") if error else (info.type, info.name, endpoint)
