"""
SSH: one connection and one living helper process a host, through Fabric and paramiko.

A command costs one frame each way (1-2 ms) instead of a channel, a login shell and a rc file. TCP_NODELAY is set, which
neither library does (48 -> 14 ms a channel). A connection that has fallen silent is given up after half a minute.

Called by   provisioner.phases.connect, through reconnecting.py, which dials again.
Not here    getting in (login.py); what the helper does on the host (host_agent.py).
"""

import asyncio
import base64
import contextlib
import functools
import inspect
import json
import os
import shlex
import socket
import struct
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

import paramiko

from inventory.model import HostSpec
from provisioner.errors import ConnectionLostError, HostUnfitError, HostUnreachableError
from provisioner.state import LockedError
from provisioner.transports import host_agent
from provisioner.transports.base import CHUNK_SIZE, CommandResult
from provisioner.transports.host_python import PYTHON_CHECK, HostRuntime, provide_runtime
from provisioner.transports.login import NoLoginError, SshAccess, find_become, hang_up, log_in

BEAT = 10.0
"""Seconds between signs of life. The helper answers each, and ends by itself when it hears none for a minute."""
SILENT_BEATS = 4
"""So long without a word means that the connection is dead: TCP alone would find out after a quarter of an hour."""
OPEN_PATIENCE = 30.0  # seconds for a channel, and for Python to start at the other end of it

_ResultT = TypeVar("_ResultT")

# Logging in and sending block a thread each. More at once would only queue for the same cores.
_POOL = ThreadPoolExecutor(max_workers=32, thread_name_prefix="ssh")


class SshTransport:
    """One connected host. Made by `connect`."""

    def __init__(self, spec: HostSpec, access: SshAccess, connection: Any, become: Sequence[str]) -> None:
        self.host = spec.name
        self._log_in = functools.partial(log_in, spec, access)
        self._connections = [connection]
        self._become = tuple(become)
        self._password = access.become_password
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self._number = 0
        self._ended = ""
        self._sending = threading.Lock()
        self._channel: Any = None
        self._runtime: HostRuntime | None = None
        self._silent = 0
        self._signed = 0.0
        self._watch: asyncio.TimerHandle | None = None
        self.helper: dict[str, Any] = {}
        """The helper's `process` and when that was `started`."""

    @property
    def lost(self) -> bool:
        return bool(self._ended)

    async def run(self, argv: Sequence[str], *, stdin: bytes = b"", once: bool = True) -> CommandResult:
        """Once whatever is said: who runs it again is `ReconnectingTransport`."""
        given = base64.b64encode(stdin).decode()
        answer = await self._ask({"op": "run", "argv": list(argv), "stdin": given})
        return CommandResult(answer["exit"], answer["out"], answer["err"])

    async def stream_in(self, argv: Sequence[str], content: Iterator[bytes]) -> CommandResult:
        stopped = threading.Event()
        try:
            return await _in_thread(functools.partial(self._stream, argv, content, stopped))
        finally:
            stopped.set()

    def _stream(self, argv: Sequence[str], content: Iterator[bytes], stopped: threading.Event) -> CommandResult:
        try:
            channel = self._open(argv)
            for piece in content:
                if stopped.is_set():
                    channel.close()  # the remote command gets its end of input early and fails
                    break
                try:
                    channel.sendall(piece)
                except OSError:
                    if not channel.exit_status_ready() or channel.exit_status < 0:
                        raise
                    break  # the command failed before it had read its input, and its output has the reason
            channel.shutdown_write()
            out, err = channel.makefile("rb").read(), channel.makefile_stderr("rb").read()
            return CommandResult(_exit_code(channel), out.decode(errors="replace"), err.decode(errors="replace"))
        except (OSError, EOFError, paramiko.SSHException) as error:
            raise self._lost(str(error) or type(error).__name__) from error

    async def stream_out(self, argv: Sequence[str], take: Callable[[bytes], None]) -> CommandResult:
        stopped = threading.Event()
        try:
            return await _in_thread(functools.partial(self._receive, argv, take, stopped))
        finally:
            stopped.set()

    def _receive(self, argv: Sequence[str], take: Callable[[bytes], None], stopped: threading.Event) -> CommandResult:
        try:
            channel = self._open(argv)
            channel.shutdown_write()
            while (piece := channel.recv(CHUNK_SIZE)) and not stopped.is_set():
                take(piece)
            if stopped.is_set():
                channel.close()
            err = channel.makefile_stderr("rb").read()
            return CommandResult(_exit_code(channel), "", err.decode(errors="replace"))
        except (OSError, EOFError, paramiko.SSHException) as error:
            raise self._lost(str(error) or type(error).__name__) from error

    async def lock(self, path: str) -> None:
        """As `hold_lock`, until `unlock`."""
        holder = f"{os.environ.get('USER', 'operator')}@{socket.gethostname()}"
        answer = await self._ask({"op": "lock", "path": path, "holder": holder})
        if answer["exit"] != 0:
            raise LockedError(
                "another operator changes this host",
                why=f"{answer['out'].strip() or 'somebody'} holds {path}",
                next_step="Wait until that run ends, then run again.",
                host=self.host,
            )

    async def unlock(self, path: str) -> None:
        if not self._ended:
            await self._ask({"op": "unlock", "path": path})

    @contextlib.asynccontextmanager
    async def hold_lock(self, path: str) -> AsyncIterator[None]:
        await self.lock(path)
        try:
            yield
        finally:
            await self.unlock(path)

    async def replace(self, before: "SshTransport") -> None:
        """End what a lost connection to this host may have left running there, its locks with it."""
        await self._ask({"op": "replace", **before.helper})

    async def close(self) -> None:
        if self._runtime and self._runtime.temporary and not self._ended:
            # The helper deletes the directory when it exits, too, but the caller could not rely on when.
            with contextlib.suppress(HostUnreachableError):
                await self.run(["rm", "-rf", self._runtime.temporary])
        self._ended = self._ended or "it was closed"
        if self._watch is not None:
            self._watch.cancel()
        await _in_thread(self._hang_up)

    def _hang_up(self) -> None:
        for connection in self._connections:
            hang_up(connection)

    def watch(self) -> None:
        """Give the connection up when nothing is heard for long. Beats are counted, not seconds: we may be stopped."""
        self._watch = self._loop.call_later(BEAT, self._look)

    def _look(self) -> None:
        self._silent += 1
        if self._silent < SILENT_BEATS:
            self.watch()
        elif not self._ended:
            self._fail_all(f"nothing was heard for {BEAT * SILENT_BEATS:g} s")
            # Not in the pool, whose threads may all wait for such connections.
            threading.Thread(target=self._hang_up, daemon=True).start()

    def start_helper(self, runtime: HostRuntime | None = None) -> None:
        """Start the helper with the host's Python or with `runtime`. Blocks. Raise HostUnfitError if that fails."""
        self._runtime = runtime
        source = inspect.getsource(host_agent).encode()
        starter = f"{PYTHON_CHECK};exec(sys.stdin.buffer.read({len(source)}))"
        temporary = [runtime.temporary] if runtime and runtime.temporary else []
        self._channel = self._open(["python3", "-IB", "-c", starter, *temporary])
        self._channel.settimeout(OPEN_PATIENCE)
        with contextlib.suppress(OSError):  # it ended at once; its exit code says more
            self._channel.sendall(source)
        try:
            hello = self._read_frame()
        except EOFError as error:
            code = self._channel.recv_exit_status() if self._channel.status_event.wait(OPEN_PATIENCE) else -1
            if code == -1:
                raise  # the connection ended, not Python
            said = self._channel.makefile_stderr("rb").read().decode(errors="replace").strip()
            raise HostUnfitError(
                "cannot start Python on the host",
                why=said or f"python3 ended with exit code {code}",
                next_step="Check that the host runs Linux 4.18 or later on x86-64 or arm64.",
                host=self.host,
            ) from error
        self.helper = {"process": hello["process"], "started": hello["started"]}
        self._channel.settimeout(BEAT)
        threading.Thread(target=self._read, name=f"ssh {self.host}", daemon=True).start()

    def _open(self, argv: Sequence[str]) -> Any:
        channel = self._open_session()
        channel.exec_command(shlex.join([*self._become, *remote_command(argv, self._runtime)]))
        if self._become and "-S" in self._become:
            channel.sendall(f"{self._password}\n".encode())
        return channel

    def _open_session(self) -> Any:
        """On another connection where sshd allows no more on this one (`MaxSessions`)."""
        for connection in self._connections:
            with contextlib.suppress(paramiko.ChannelException):
                return connection.transport.open_session(window_size=8 << 20, timeout=OPEN_PATIENCE)
        self._connections.append(self._log_in())
        return self._connections[-1].transport.open_session(window_size=8 << 20, timeout=OPEN_PATIENCE)

    async def _ask(self, request: dict[str, Any]) -> dict[str, Any]:
        if self._ended:
            raise self._lost(self._ended)
        self._number += 1
        number = self._number
        future: asyncio.Future[dict[str, Any]] = self._loop.create_future()
        self._waiting[number] = future
        try:
            await _in_thread(functools.partial(self._send, {**request, "id": number}))
            return await future
        except asyncio.CancelledError:
            # The future was cancelled with us; the command was not. One that has ended meanwhile is not found there.
            with contextlib.suppress(HostUnreachableError):
                await _in_thread(functools.partial(self._send, {"op": "cancel", "id": number}))
            raise
        finally:
            self._waiting.pop(number, None)
            if future.done() and not future.cancelled():
                future.exception()  # heard, whether or not sending has failed before

    def _send(self, request: dict[str, Any]) -> None:
        frame = _frame(request)
        try:
            with self._sending:
                for start in range(0, len(frame), CHUNK_SIZE):
                    self._channel.sendall(frame[start : start + CHUNK_SIZE])
        except OSError as error:
            raise self._lost(str(error)) from error

    def _read(self) -> None:
        """The reading thread: answers to whoever waits for them, until the connection ends."""
        try:
            while True:
                self._tell(self._deliver, self._read_frame())
        except (EOFError, OSError, ValueError) as error:
            self._tell(self._fail_all, str(error) or "the connection ended")

    def _read_frame(self) -> dict[str, Any]:
        """Raises EOFError, and TimeoutError before the helper's first."""
        size = struct.unpack(">I", self._take(4))[0]
        message: dict[str, Any] = json.loads(self._take(size))
        return message

    def _take(self, count: int) -> bytes:
        found = bytearray()
        while len(found) < count:
            if self.helper:
                self._give_sign()
            try:
                piece = self._channel.recv(count - len(found))
            except TimeoutError:
                if not self.helper:
                    raise
                continue
            if not piece:
                raise EOFError("the connection ended")
            found += piece
        return bytes(found)

    def _give_sign(self) -> None:
        """Every few seconds. Whoever is sending gives one already, and is not waited for: answers have to be read."""
        if time.monotonic() - self._signed > BEAT / 2 and self._sending.acquire(blocking=False):
            try:
                if self._channel.send_ready():
                    self._channel.sendall(_frame({"op": "beat"}))
                self._signed = time.monotonic()
            finally:
                self._sending.release()

    def _tell(self, call: Callable[..., None], argument: object) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed: nobody waits any more
            self._loop.call_soon_threadsafe(call, argument)

    def _deliver(self, message: dict[str, Any]) -> None:
        self._silent = 0
        future = self._waiting.get(message["id"])
        if future is not None and not future.done():
            future.set_result(message)

    def _fail_all(self, reason: str) -> None:
        self._ended = self._ended or reason
        for future in self._waiting.values():
            if not future.done():
                future.set_exception(self._lost(reason))

    def _lost(self, reason: str) -> ConnectionLostError:
        return ConnectionLostError(
            "the connection was lost", why=reason, next_step="Run again; it resumes where it stopped.", host=self.host
        )


async def connect(spec: HostSpec, access: SshAccess) -> SshTransport:
    """
    Log in to a host and start the helper there. Waiting for a host that still boots is the caller's.

    Raises:
        HostUnreachableError: No answer.
        AuthenticationFailedError, HostKeyError: It answers, but.
        HostUnfitError: Python cannot be started on the host.
    """
    connection = await _in_thread(functools.partial(log_in, spec, access))
    try:
        become = await _in_thread(functools.partial(find_become, connection, spec, access))
        transport = SshTransport(spec, access, connection, become)
        try:
            await _in_thread(transport.start_helper)
        except HostUnfitError:
            runtime = await provide_runtime(transport, access.runtime_archive)
            await _in_thread(functools.partial(transport.start_helper, runtime))
    except (EOFError, OSError, paramiko.SSHException) as error:
        _POOL.submit(hang_up, connection)
        raise NoLoginError(
            "the host lets us in and then says nothing",
            why=str(error) or type(error).__name__,
            next_step="Look at its load and at `journalctl -u ssh` there, then run again.",
            host=spec.name,
        ) from error
    except BaseException:
        _POOL.submit(hang_up, connection)
        raise
    transport.watch()
    return transport


def remote_command(argv: Sequence[str], runtime: HostRuntime | None) -> list[str]:
    """Put the runtime on the PATH and set the umask. A login's may be 077, but services must read what is created."""
    path = f'PATH={shlex.quote(runtime.programs)}:"$PATH"; ' if runtime else ""
    return ["sh", "-c", f'umask 022; {path}exec "$@"', "sh", *argv]


def _exit_code(channel: Any) -> int:
    """-1 for a command that a signal ended. Raises EOFError when it was the connection that ended."""
    code = int(channel.recv_exit_status())
    if code == -1 and not channel.eof_received:  # sshd says the end of the output before anything else
        raise EOFError("the connection ended")
    return code


def _frame(message: dict[str, Any]) -> bytes:
    data = json.dumps(message).encode()
    return struct.pack(">I", len(data)) + data


async def _in_thread(call: Callable[[], _ResultT]) -> _ResultT:
    return await asyncio.get_running_loop().run_in_executor(_POOL, call)
