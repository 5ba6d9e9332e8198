"""Run independent API writes concurrently, so that one failure does not block the others."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

CONCURRENCY = 8

Write = Callable[[], Awaitable[object]]


async def write_all(writes: Iterable[Write]) -> None:
    """Attempt all writes, then raise the first error."""
    turn = asyncio.Semaphore(CONCURRENCY)

    async def write(pending_write: Write) -> None:
        async with turn:
            await pending_write()

    for error in await asyncio.gather(*map(write, list(writes)), return_exceptions=True):
        if error is not None:
            raise error
