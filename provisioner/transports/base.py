"""The interface for running commands on a host. ssh.py implements it."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import NamedTuple, Protocol

from provisioner.errors import ProvisionError

COMMAND_TIMEOUT = 4 * 3600.0
"""Seconds after which a command is killed, for example on a host whose file system hangs. Callers may set less."""
CHUNK_SIZE = 1 << 20
"""Bytes per write. paramiko takes quadratic time for larger writes, and smaller ones cost round trips."""


class CommandResult(NamedTuple):
    exit_code: int
    stdout: str
    stderr: str

    @property
    def failure(self) -> str:
        """The end of the error output, or else the exit code."""
        return self.stderr.strip()[-300:] or f"exit code {self.exit_code}"

    def checked(self, what: str, next_step: str, host: str, error: type[ProvisionError] = ProvisionError) -> str:
        """Return the output. If the command failed, raise `error` with `failure` as its reason."""
        if self.exit_code:
            raise error(what, why=self.failure, next_step=next_step, host=host)
        return self.stdout


def file_chunks(path: Path) -> Iterator[bytes]:
    """Read a file for `Transport.stream_in`."""
    with path.open("rb") as file:
        while chunk := file.read(CHUNK_SIZE):
            yield chunk


class Transport(Protocol):
    """
    A connection to one host.

    Only `run` has a limit, COMMAND_TIMEOUT. Wrap calls in `asyncio.timeout`; cancelling one kills the remote command.
    """

    host: str
    """The host's name in the inventory."""
    etcd_port: int
    """The client port of the host's own etcd member."""

    async def run(self, argv: Sequence[str], *, stdin: bytes = b"", once: bool = False) -> CommandResult:
        """
        Run a command as root, without a shell. Several commands can run concurrently.

        A non-zero exit code does not raise; 127 means that the program was not found. `python3` is always available.

        Args:
            once: Do not repeat the command after a lost connection has been restored.

        Raises:
            ConnectionLostError: The connection was lost, and the outcome of a command with `once` is unknown.
            HostUnreachableError: Reconnecting failed.
        """

    async def stream_in(self, argv: Sequence[str], content: Iterator[bytes]) -> CommandResult:
        """
        Run a command as root with `content` as its standard input. Chunks are read while they are sent.

        Raises:
            ConnectionLostError, HostUnreachableError: As for `run` with `once`.
        """

    async def stream_out(self, argv: Sequence[str], take: Callable[[bytes], None]) -> CommandResult:
        """
        Run a command as root and pass each chunk of its output to `take`, in another thread.

        Raises:
            ConnectionLostError, HostUnreachableError: As for `run` with `once`. The output may be incomplete.
        """

    def hold_lock(self, path: str) -> AbstractAsyncContextManager[None]:
        """
        Hold a lock on the host during the block. The lock is also released when the connection closes.

        Raises:
            LockedError: Another operator holds the lock.
        """

    async def close(self) -> None:
        """Close the connection and kill the commands that use it."""
