"""The kubelet's side of launcher.py: start a receiver, and wait for its end. Raises OSError."""

import asyncio
import atexit
import contextlib
import os
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import NamedTuple

from cluster.kubelet.volumes.btrfs.launcher import SEPARATOR
from cluster.process.cancellation import run_uninterrupted

_RUN = "import sys; sys.path.append(sys.argv[1]); import launcher, receiver; launcher.serve(receiver.main)"
_COMMAND = sys.executable, "-ISBuc", _RUN, str(Path(__file__).parent)
_ERROR_BYTES = 500


class Exit(NamedTuple):
    code: int
    error: str


class Receiver(NamedTuple):
    stdin: asyncio.StreamWriter
    requests: socket.socket
    """Where it asks for space."""
    exit: asyncio.Task[Exit]


class _Launcher:
    """The process starts with the first stream, and again if it has died."""

    def __init__(self) -> None:
        self._running: tuple[subprocess.Popen[bytes], socket.socket] | None = None

    def launch(self, arguments: Sequence[str], ends: Sequence[socket.socket]) -> None:
        if self._running is None or self._running[0].poll() is not None:
            self.stop()
            ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
            ours.setblocking(False)
            with theirs:
                self._running = subprocess.Popen(_COMMAND, stdin=theirs.fileno(), stdout=subprocess.DEVNULL), ours
        socket.send_fds(self._running[1], [SEPARATOR.join(map(os.fsencode, arguments))], [end.fileno() for end in ends])

    def stop(self) -> None:
        if self._running is not None:
            process, connection = self._running
            connection.close()
            process.kill()
            process.wait()


_launcher = _Launcher()
atexit.register(_launcher.stop)


@contextlib.asynccontextmanager
async def running_receiver(arguments: Sequence[str]) -> AsyncIterator[Receiver]:
    """Start a receiver. After the block it has ended, because it gets no more input and no more space."""
    with contextlib.ExitStack() as stack:
        pairs = [[stack.enter_context(end) for end in socket.socketpair()] for _ in range(3)]
        _launcher.launch(arguments, [theirs for _, theirs in pairs])
        for ours, theirs in pairs:
            ours.setblocking(False)
            theirs.close()
        stream, requests, errors = (ours for ours, _ in pairs)
        _, stdin = await asyncio.open_unix_connection(sock=stream.dup())  # the transport closes its own socket
        stream.close()
        ended = asyncio.create_task(_read_exit(errors))
        try:
            yield Receiver(stdin, requests, ended)
        finally:
            if not stdin.is_closing() or stdin.transport.get_write_buffer_size():
                stdin.transport.abort()
            requests.shutdown(socket.SHUT_RDWR)
            await run_uninterrupted(asyncio.wait([ended]))


async def _read_exit(errors: socket.socket) -> Exit:
    output = b""
    while data := await asyncio.get_running_loop().sock_recv(errors, 2**16):
        output = (output + data)[-_ERROR_BYTES:]
    error, separator, code = output.rpartition(SEPARATOR)
    if separator and code.isdigit():
        return Exit(int(code), error.decode(errors="replace"))
    return Exit(1, output.decode(errors="replace") or "the receiver was killed")
