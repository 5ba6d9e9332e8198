"""
Pass one payload from host to host in a widening tree.

The operator's machine uploads it to the first host. Every host that has it sends it to one other host at a time, so the
number of copies doubles with each round.
"""

import asyncio
import contextlib
import secrets
from collections import deque

from inventory.model import HostSpec
from provisioner.errors import HostUnreachableError, ProvisionError
from provisioner.phase_status import current_phase
from provisioner.phases.distribution import host_script
from provisioner.phases.distribution.host_commands import (
    DELETE_AFTERWARDS,
    TransferFailedError,
    call_script,
    store,
)
from provisioner.phases.distribution.payload import Payload
from provisioner.run import Run

PORT = 10263
CONNECT_SECONDS = 5.0
"""How long a host tries to connect to the receiver."""
LISTEN_SECONDS = 30.0
"""The listener exits after this time if the sender has not connected and it is not cancelled."""
_TOLERATED_FAILURES = 2
"""The relay ends when failed transfers outnumber successful ones by more than this. One isolated host causes two."""


class Relay:
    """The copies of one payload on the hosts. `close` deletes them."""

    def __init__(self, run: Run, payload: Payload, path: str) -> None:
        """`path` is the payload's file on the hosts."""
        self._run = run
        self._payload = payload
        self._path = path
        self._idle: deque[HostSpec] = deque()
        """The hosts that have the payload and are not sending it."""
        self._sources = 0
        """The number of hosts that have the payload or are getting it from the operator's machine."""
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._excess_failures = 0
        self._cleaners: dict[str, asyncio.Task[None]] = {}

    async def fetch(self, host: HostSpec) -> str | None:
        """
        Put a verified copy of the payload at `path` on the host. Raise TransferFailedError or HostUnreachableError.

        Return the name of the host that sent it, or an empty string for the operator's machine. Return None without a
        copy if the hosts cannot reach each other.
        """
        while self._sources and not self._idle and not self._has_ended():
            self._waiting.append(turn := asyncio.get_running_loop().create_future())
            await turn
        if self._has_ended():
            return None
        if host.name not in self._cleaners or self._cleaners[host.name].done():
            self._cleaners[host.name] = asyncio.create_task(self._delete_afterwards(host))
        try:
            if self._idle and (sender := await self._from_host(host)):
                self._sources += 1
            elif self._has_ended():
                return None
            else:
                sender = ""
                await self._from_operator(host)
            self._idle.append(host)
            return sender
        finally:
            self._wake()

    async def close(self) -> None:
        cleaners, self._cleaners = self._cleaners, {}
        for task in cleaners.values():
            task.cancel()
        await asyncio.gather(*cleaners.values(), return_exceptions=True)

    def _has_ended(self) -> bool:
        return self._excess_failures > _TOLERATED_FAILURES

    def _wake(self) -> None:
        """Wake only as many hosts as can proceed."""
        count = len(self._waiting) if self._has_ended() else len(self._idle) if self._sources else 1
        while count and self._waiting:
            if not (turn := self._waiting.popleft()).done():
                turn.set_result(None)
                count -= 1

    async def _from_operator(self, host: HostSpec) -> None:
        self._sources += 1
        try:
            await store(self._run.transport(host), self._payload, self._path)
        except BaseException:
            self._sources -= 1
            raise

    async def _from_host(self, host: HostSpec) -> str:
        """Return the sender's name, or an empty string after reporting a failure."""
        sender = self._idle.popleft()
        try:
            await self._transfer(sender, host)
        except (TransferFailedError, HostUnreachableError) as error:
            had_ended = self._has_ended()
            self._excess_failures += 1
            self._run.progress.line(
                f"cannot get the release from {sender.name} ({error.why}); uploading it from this machine", host.name
            )
            if self._has_ended() and not had_ended:
                self._run.progress.line(
                    "the hosts cannot pass the release on, so it is uploaded to each of them; "
                    f"allow TCP port {PORT} between the hosts to avoid this"
                )
            # The sender may be the cause, so it is not used again. The receiver takes its place.
            self._sources -= 1
            return ""
        except BaseException:
            self._idle.append(sender)
            raise
        current_phase().add_bytes(self._payload.size)
        self._excess_failures -= 1
        self._idle.append(sender)
        return sender.name

    async def _transfer(self, sender: HostSpec, receiver: HostSpec) -> None:
        shared = {"address": receiver.address, "port": PORT, "key": secrets.token_hex(32), "path": self._path}
        expected = {"size": self._payload.size, "sha256": self._payload.sha256}
        calls = (
            call_script(
                self._run.transport(receiver), host_script.receive, seconds=LISTEN_SECONDS, **shared, **expected
            ),
            call_script(self._run.transport(sender), host_script.send, seconds=CONNECT_SECONDS, **shared),
        )
        tasks = [asyncio.create_task(call) for call in calls]
        try:
            await asyncio.gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _delete_afterwards(self, host: HostSpec) -> None:
        """Delete the host's copy when this task is cancelled, and also if this process is killed."""
        # A lost connection deletes the copy too, and `fetch` starts this task again before it sends another.
        with contextlib.suppress(ProvisionError):
            await self._run.transport(host).run(["sh", "-c", DELETE_AFTERWARDS, "sh", self._path], once=True)
