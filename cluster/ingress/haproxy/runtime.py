"""HAProxy's command socket: what is changed while it runs. Source: HAProxy's management guide, section 9.3."""

import asyncio
import contextlib
import re
import time
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.ingress.haproxy.beginning import BY_SERVICE
from cluster.ingress.routes import Endpoint

PAYLOAD = 12_000
"""Bytes of one command: all of it has to fit into HAProxy's buffer."""
ANSWERS_WITHIN = 10.0  # seconds
_AGAIN = 0.002  # seconds
_PROMPT = b"\n> "
_LONGEST_ANSWER = 1 << 26  # bytes
_VERSION = re.compile(r"New version created: (\d+)")
_MAINTENANCE = 0x01
"""Bit of srv_admin_state that the socket sets."""


class RuntimeRefused(Exception):
    """HAProxy did not take a change, or does not answer. Remedy: a reload brings all of it."""


@dataclass(frozen=True, slots=True)
class Server:
    name: str
    serves: bool


class Worker:
    """One connection to one worker, which hears all commands whoever takes connections meanwhile."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer

    async def ask(self, command: str) -> str:
        self._writer.write(f"{command}\n".encode())
        async with asyncio.timeout(ANSWERS_WITHIN):
            return (await self._reader.readuntil(_PROMPT)).removesuffix(_PROMPT).decode()

    async def _tell(self, command: str, expected: str = "") -> None:
        _require(command, await self.ask(command), expected)

    async def servers(self, backend: str) -> list[Server]:
        found = []
        for line in (await self.ask(f"show servers state {backend}")).splitlines():
            words = line.split()
            if len(words) > 6 and words[1] == backend and words[3] != BY_SERVICE:
                found.append(Server(words[3], not int(words[6]) & _MAINTENANCE))
        return found

    async def set_servers(self, backend: str, wanted: Sequence[Endpoint], options: str) -> list[str]:
        """
        Bring a backend's servers to these. Who is not wanted gets no request more and finishes those it has.

        Returns: Names of servers that stay there unused, until a reload. HAProxy 2.6 can delete them, and crashes when
        a request was about to try one of them again (its issue 2298).
        """
        have = {server.name: server for server in await self.servers(backend)}
        names = {f"{endpoint.address}:{endpoint.port}": endpoint for endpoint in wanted}
        for name in names:
            if name not in have:
                await self._tell(f"add server {backend}/{name} {name}{options}", "New server registered.")
                await self._tell(f"enable server {backend}/{name}")
            elif not have[name].serves:
                await self._tell(f"set server {backend}/{name} state ready")
        leaving = [name for name in have if name not in names]
        for name in leaving:
            if have[name].serves:
                await self._tell(f"set server {backend}/{name} state maint")
        return leaving


class RuntimeSocket:
    def __init__(self, path: Path) -> None:
        self._path = path

    async def ask(self, command: str) -> str:
        """One line, or one command with its payload. Raises RuntimeRefused when nobody answers."""
        try:
            async with asyncio.timeout(ANSWERS_WITHIN):
                reader, writer = await asyncio.open_unix_connection(str(self._path))
                try:
                    writer.write(f"{command}\n".encode())
                    await writer.drain()
                    return (await reader.read()).decode()
                finally:
                    writer.close()
        except (OSError, TimeoutError) as error:
            raise RuntimeRefused(f"{self._path} does not answer: {error!r}") from error

    async def _tell(self, command: str, expected: str = "") -> None:
        _require(command, await self.ask(command), expected)

    @contextlib.asynccontextmanager
    async def worker(self, generation: str, patience: float) -> AsyncIterator[Worker]:
        """
        The one that has read this configuration. Around a reload two take connections, and it is tried for `patience`
        seconds. Raises RuntimeRefused.
        """
        deadline = time.monotonic() + patience
        try:
            while True:
                reader, writer = await asyncio.open_unix_connection(str(self._path), limit=_LONGEST_ANSWER)
                with contextlib.closing(writer):
                    worker = Worker(reader, writer)
                    await worker.ask("prompt")
                    if _generation_in(await worker.ask("show info")) == generation:
                        yield worker
                        return
                if time.monotonic() >= deadline:
                    raise RuntimeRefused(f"no worker of {generation} answers")
                await asyncio.sleep(_AGAIN)
        except (OSError, TimeoutError, asyncio.IncompleteReadError) as error:
            raise RuntimeRefused(f"{self._path} does not answer: {error!r}") from error

    async def generation(self) -> str:
        """What the configuration calls itself; empty while nobody answers."""
        try:
            return _generation_in(await self.ask("show info"))
        except RuntimeRefused:
            return ""

    async def end_sessions(self, backend: str, endpoint: Endpoint) -> None:
        await self._tell(f"shutdown sessions server {backend}/{endpoint.address}:{endpoint.port}")

    async def set_map(self, path: Path, entries: Mapping[str, str]) -> None:
        """All of it at once: no request sees half a map."""
        said = await self.ask(f"prepare map {path}")
        if not (version := _VERSION.search(said)):
            raise RuntimeRefused(f"prepare map {path}: {said.strip()}")
        for part in _portions(f"{key} {value}" for key, value in entries.items()):
            await self._tell(f"add map @{version[1]} {path} <<\n{part}")
        await self._tell(f"commit map @{version[1]} {path}")

    async def set_certificate(self, path: Path, pem: str) -> None:
        lines = "\n".join(line for line in pem.splitlines() if line.strip())
        said = await self.ask(f"set ssl cert {path} <<\n{lines}\n")
        if "Transaction" not in said:
            raise RuntimeRefused(f"set ssl cert {path}: {said.strip()}")
        said = await self.ask(f"commit ssl cert {path}")
        if "Success" not in said:
            raise RuntimeRefused(f"commit ssl cert {path}: {said.strip()}")


def _require(command: str, answer: str, expected: str) -> None:
    """Raises RuntimeRefused for any other answer."""
    if answer.strip() != expected:
        raise RuntimeRefused(f"{command.splitlines()[0][:200]!r}: {answer.strip()}")


def _generation_in(info: str) -> str:
    return next((line.partition(": ")[2] for line in info.splitlines() if line.startswith("description: ")), "")


def _portions(lines: Iterable[str]) -> Iterable[str]:
    part: list[str] = []
    size = 0
    for line in lines:
        if part and size + len(line) > PAYLOAD:
            yield "\n".join(part) + "\n"
            part, size = [], 0
        part.append(line)
        size += len(line) + 1
    if part:
        yield "\n".join(part) + "\n"
