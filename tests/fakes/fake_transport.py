"""A fake host transport that answers commands from a table. Checked by test_transport_contract."""

import contextlib
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence

from provisioner.state import LockedError
from provisioner.transports.base import CommandResult

Answer = Callable[[Sequence[str], bytes], CommandResult]


class FakeTransport:
    """Records `commands`. `answers` maps a program name to its result; an unknown program exits with 127."""

    def __init__(self, host: str = "fake", locks: set[str] | None = None) -> None:
        self.host, self.etcd_port = host, 2379
        self.commands: list[list[str]] = []
        self.answers: dict[str, Answer] = {
            "cat": lambda argv, stdin: CommandResult(0, stdin.decode(), ""),
            "date": lambda argv, stdin: CommandResult(0, f"{int(time.time())}\n", ""),
            "false": lambda argv, stdin: CommandResult(1, "", ""),
            "id": lambda argv, stdin: CommandResult(0, "0\n", ""),
        }
        self._locks = locks if locks is not None else set()

    async def run(self, argv: Sequence[str], *, stdin: bytes = b"", once: bool = False) -> CommandResult:
        self.commands.append(list(argv))
        response = self.answers.get(argv[0])
        return response(argv, stdin) if response else CommandResult(127, "", f"{argv[0]}: no such program")

    async def stream_in(self, argv: Sequence[str], content: Iterator[bytes]) -> CommandResult:
        return await self.run(argv, stdin=b"".join(content))

    async def stream_out(self, argv: Sequence[str], take: Callable[[bytes], None]) -> CommandResult:
        result = await self.run(argv)
        if result.stdout:
            take(result.stdout.encode())
        return CommandResult(result.exit_code, "", result.stderr)

    @contextlib.asynccontextmanager
    async def hold_lock(self, path: str) -> AsyncIterator[None]:
        if path in self._locks:
            raise LockedError("another operator is changing this host", why=path, next_step="Wait.", host=self.host)
        self._locks.add(path)
        try:
            yield
        finally:
            self._locks.remove(path)

    async def close(self) -> None:
        self._locks.clear()
