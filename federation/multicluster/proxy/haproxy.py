"""
Runs HAProxy as a child process, and controls it through its master socket.

After a reload, the old workers keep their connections, except those of backends that were removed.
"""

import asyncio
import contextlib
import re
import signal
from collections.abc import Mapping
from pathlib import Path

from cluster.clock import monotonic
from cluster.ingress.haproxy.runtime import RuntimeRefused, RuntimeSocket
from cluster.process.atomic_file import write_atomically
from federation.multicluster.proxy.configuration import HANDSHAKE_SECONDS, MAIN

_BACKEND = re.compile(r"^backend (\S+)$", re.MULTILINE)
_WORKER = re.compile(r"^(\d+) +worker ", re.MULTILINE)
_SESSION = re.compile(r"^(0x[0-9a-f]+): .*? be=((?:from|to)-\S+)", re.MULTILINE)
_POLL_SECONDS = 0.05


class HaproxyExited(Exception):
    """The Pod cannot forward anything, and must be restarted."""


class Haproxy:
    def __init__(self, program: str, folder: Path) -> None:
        self._program, self._folder = program, folder
        self._master = RuntimeSocket(folder / "master")
        self._process: asyncio.subprocess.Process | None = None
        self._files: Mapping[str, bytes] = {}
        self._backends: set[str] = set()
        self._sweep_until: float | None = None
        """Until this time, an old worker can finish a handshake for a removed backend."""

    async def apply(self, files: Mapping[str, bytes]) -> None:
        """Start or reload HAProxy if the files differ. Raises RuntimeRefused or HaproxyExited."""
        if files == self._files:
            return
        self._files, backends = {}, set(_BACKEND.findall(files[MAIN].decode()))
        self._backends |= backends
        for name, content in files.items():
            write_atomically(self._folder / name, content, durable=False)
        await (self._reload() if self._process else self._start())
        if self._backends != backends:
            self._sweep_until = monotonic() + HANDSHAKE_SECONDS + 1
        self._files, self._backends = files, backends

    async def sweep(self) -> None:
        """Close the connections of removed backends. Call this regularly. Raises RuntimeRefused."""
        if self._sweep_until is None:
            return
        is_last = monotonic() > self._sweep_until
        for worker in (await self._workers())[1:]:  # the old workers, which reject commands for whole backends
            for session, backend in _SESSION.findall(await self._query(f"@!{worker} show sess")):
                if backend not in self._backends:
                    await self._query(f"@!{worker} shutdown session {session}")
        if is_last:
            self._sweep_until = None

    def check(self) -> None:
        """Raises HaproxyExited."""
        if self._process and self._process.returncode is not None:
            raise HaproxyExited(f"HAProxy exited with status {self._process.returncode}")

    async def _start(self) -> None:
        arguments = ("-W", "-db", "-S", f"{self._folder}/master,mode,600", "-f", str(self._folder / MAIN))
        self._process = await asyncio.create_subprocess_exec(self._program, *arguments)
        while True:
            await asyncio.sleep(_POLL_SECONDS)
            self.check()
            with contextlib.suppress(RuntimeRefused):
                if await self._workers():
                    return

    async def _query(self, command: str) -> str:
        return await self._master.query(f"{command}; quit")

    async def _reload(self) -> None:
        response = await self._query("reload")
        if not response.startswith("Success=1"):
            raise RuntimeRefused(f"HAProxy keeps its previous configuration: {response.strip()}")

    async def _workers(self) -> list[str]:
        return _WORKER.findall(await self._query("show proc"))

    async def stop(self, *, gracefully: bool) -> None:
        """Wait for HAProxy to exit. If it stops gracefully, it first finishes its open connections."""
        if self._process is not None:
            with contextlib.suppress(ProcessLookupError):
                self._process.send_signal(signal.SIGUSR1 if gracefully else signal.SIGTERM)
            await self._process.wait()
