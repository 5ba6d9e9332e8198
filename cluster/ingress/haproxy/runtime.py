"""Client for the HAProxy runtime API. Source: HAProxy management guide, section 9.3."""

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.ingress.haproxy.global_sections import BY_SERVICE
from cluster.ingress.haproxy.quoting import directive
from cluster.ingress.routes import Endpoint
from cluster.waiting import Wait

PAYLOAD = 12_000
"""Maximum payload of one command in bytes. It must fit in HAProxy's buffer."""
COMMAND_TIMEOUT = 10.0  # seconds
_RETRY_DELAY = 0.002  # seconds
_PROMPT = b"\n> "
_MAX_RESPONSE = 1 << 26  # bytes
_VERSION = re.compile(r"New version created: (\d+)")
_MAINTENANCE = 0x01
"""The srv_admin_state bit that the runtime API sets."""


class RuntimeRefused(Exception):
    """HAProxy rejected a runtime change or did not respond. A reload applies the complete configuration."""


@dataclass(frozen=True, slots=True)
class Server:
    name: str
    serves: bool


class Worker:
    """A connection to one specific worker, even if another worker takes over new connections."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    async def query(self, command: str) -> str:
        self._writer.write(f"{directive(command)}\n".encode())
        async with asyncio.timeout(COMMAND_TIMEOUT):
            return (await self._reader.readuntil(_PROMPT)).removesuffix(_PROMPT).decode()

    async def _execute(self, command: str, expected: str = "") -> None:
        _require(command, await self.query(command), expected)

    async def servers(self, backend: str) -> list[Server]:
        servers = []
        for line in (await self.query(f"show servers state {backend}")).splitlines():
            fields = line.split()
            if len(fields) > 6 and fields[1] == backend and fields[3] != BY_SERVICE:
                servers.append(Server(fields[3], not int(fields[6]) & _MAINTENANCE))
        return servers

    async def set_servers(self, backend: str, wanted: Sequence[Endpoint], options: str, has_cookie: bool) -> list[str]:
        """
        Set a backend's servers. Removed servers get no new requests and finish their current ones.

        Return the names of servers that remain unused until a reload. They are not deleted, because HAProxy refuses
        to delete a server that still has connections.
        """
        current = {server.name: server for server in await self.servers(backend)}
        names = {f"{endpoint.address}:{endpoint.port}": endpoint for endpoint in wanted}
        for name in names:
            if name not in current:
                await self._execute(f"add server {backend}/{name} {name}{options}", "New server registered.")
                if has_cookie:  # a server that is added at runtime has no cookie value until they are recomputed
                    await self._execute(f"enable dynamic-cookie backend {backend}")
                await self._execute(f"enable server {backend}/{name}")
            elif not current[name].serves:
                await self._execute(f"set server {backend}/{name} state ready")
        leaving = [name for name in current if name not in names]
        for name in leaving:
            if current[name].serves:
                await self._execute(f"set server {backend}/{name} state maint")
        return leaving


class RuntimeSocket:
    def __init__(self, path: Path) -> None:
        self._path = path

    async def query(self, command: str) -> str:
        """Run one command, with an optional payload. Raises RuntimeRefused if HAProxy does not respond."""
        try:
            async with asyncio.timeout(COMMAND_TIMEOUT):
                reader, writer = await asyncio.open_unix_connection(str(self._path))
                try:
                    writer.write(f"{command}\n".encode())
                    await writer.drain()
                    return (await reader.read()).decode()
                finally:
                    writer.close()
        except (OSError, TimeoutError) as error:
            raise RuntimeRefused(f"{self._path} does not respond: {error!r}") from error

    async def _execute(self, command: str, expected: str = "") -> None:
        _require(command, await self.query(command), expected)

    @contextlib.asynccontextmanager
    async def worker(self, generation: str, retry_seconds: float) -> AsyncIterator[Worker]:
        """
        Connect to the worker that runs this generation. Raises RuntimeRefused.

        During a reload two workers accept connections, so retry for up to `retry_seconds`.
        """
        wait = Wait(retry_seconds, _RETRY_DELAY)
        try:
            while True:
                reader, writer = await asyncio.open_unix_connection(str(self._path), limit=_MAX_RESPONSE)
                with contextlib.closing(writer):
                    worker = Worker(reader, writer)
                    await worker.query("prompt")
                    if _generation_in(await worker.query("show info")) == generation:
                        yield worker
                        return
                if not await wait.pause():
                    raise RuntimeRefused(f"no worker of {generation} responds")
        except (OSError, TimeoutError, asyncio.IncompleteReadError) as error:
            raise RuntimeRefused(f"{self._path} does not respond: {error!r}") from error

    async def generation(self) -> str:
        """Return the name of the running generation, or an empty string if HAProxy does not respond."""
        try:
            return _generation_in(await self.query("show info"))
        except RuntimeRefused:
            return ""

    async def end_sessions(self, backend: str, endpoint: Endpoint) -> None:
        await self._execute(f"shutdown sessions server {backend}/{endpoint.address}:{endpoint.port}")

    async def set_map(self, path: Path, entries: Mapping[str, str]) -> None:
        """Replace a map atomically."""
        message = await self.query(f"prepare map {path}")
        if not (version := _VERSION.search(message)):
            raise RuntimeRefused(f"prepare map {path}: {message.strip()}")
        for part in _portions(f"{key} {value}" for key, value in entries.items()):
            await self._execute(f"add map @{version[1]} {path} <<\n{part}")
        await self._execute(f"commit map @{version[1]} {path}")

    async def set_certificate(self, path: Path, pem: str) -> None:
        lines = "\n".join(line for line in pem.splitlines() if line.strip())
        if len(lines) > PAYLOAD:
            raise RuntimeRefused(f"{path} exceeds the size limit of HAProxy's runtime API")
        message = await self.query(f"set ssl cert {path} <<\n{lines}\n")
        if "Transaction" not in message:
            raise RuntimeRefused(f"set ssl cert {path}: {message.strip()}")
        message = await self.query(f"commit ssl cert {path}")
        if "Success" not in message:
            raise RuntimeRefused(f"commit ssl cert {path}: {message.strip()}")


def _require(command: str, response: str, expected: str) -> None:
    """Raise RuntimeRefused unless the response is the expected one."""
    if response.strip() != expected:
        raise RuntimeRefused(f"{command.splitlines()[0][:200]!r}: {response.strip()}")


def _generation_in(info: str) -> str:
    return next((line.partition(": ")[2] for line in info.splitlines() if line.startswith("description: ")), "")


def _portions(lines: Iterable[str]) -> Iterable[str]:
    part: list[str] = []
    size = 0
    for line in lines:
        if part and size + len(line.encode()) > PAYLOAD:
            yield "\n".join(part) + "\n"
            part, size = [], 0
        part.append(line)
        size += len(line.encode()) + 1
    if part:
        yield "\n".join(part) + "\n"
