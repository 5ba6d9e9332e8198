"""Fault injection: kill or pause one API server, worker or etcd at a time, then restart or resume it."""

import asyncio
import contextlib
import random
import signal

import psutil

from tests.histories.servers import Server, Servers


class Nemesis:
    def __init__(self, servers: Servers, seed: int, reported: list[str], interval: float) -> None:
        """`interval` is the average number of seconds between faults."""
        self._interval = interval
        self._servers = servers
        self._random = random.Random(f"nemesis {seed}")
        self._told = reported

    async def run(self) -> None:
        """Inject faults until cancelled."""
        while True:
            await asyncio.sleep(self._random.uniform(0.5, 1.5) * self._interval)
            victim = self._random.choice([*self._servers.apiservers, *self._servers.apiservers, self._servers.etcd])
            if (workers := victim.workers()) and self._random.random() < 0.75:
                await self._disturb(victim, self._random.choice(workers))
            elif self._random.random() < 0.5:
                await self._kill(victim)
            else:
                await self._pause(victim)

    async def heal(self) -> None:
        """Restore all servers and wait until they are ready."""
        for server in (self._servers.etcd, *self._servers.apiservers):
            server.signal(signal.SIGCONT)
            if server.process is None or server.process.returncode is not None:
                await server.start()
        for server in self._servers.apiservers:
            await self._servers.wait_ready(server)

    async def _disturb(self, server: Server, worker: psutil.Process) -> None:
        """Kill or pause a worker. The supervisor replaces a killed one and avoids a paused one."""
        seconds = self._random.choice([0.0, self._random.uniform(0.2, 4.0)])
        self._told.append(f"{f'paused for {seconds:.1f} s' if seconds else 'killed'} a worker of {server.name}")
        with contextlib.suppress(psutil.NoSuchProcess):
            worker.send_signal(signal.SIGSTOP if seconds else signal.SIGKILL)
            try:
                await asyncio.sleep(seconds)
            finally:
                worker.resume()

    async def _kill(self, victim: Server) -> None:
        self._told.append(f"killed {victim.name}")
        try:
            await victim.kill()
        except asyncio.CancelledError:
            await victim.kill()  # `heal` restarts only the servers whose end is known
            raise
        await asyncio.sleep(self._random.uniform(0.1, 1.5))
        await victim.start()

    async def _pause(self, victim: Server) -> None:
        seconds = self._random.uniform(0.2, 4.0)
        self._told.append(f"paused {victim.name} for {seconds:.1f} s")
        victim.signal(signal.SIGSTOP)
        try:
            await asyncio.sleep(seconds)
        finally:
            victim.signal(signal.SIGCONT)
