"""
Limits how many watches start at the same time.

Each watch needs its own connection. A thousand simultaneous TLS handshakes would delay every other client of the API
server, and time out before any of them has finished.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator

CONCURRENT_STARTS = 16
TURN_SECONDS = 5.0
"""A start that takes longer no longer counts, so that unresponsive resources cannot block the others."""


class Pacer:
    def __init__(self) -> None:
        self._turns = asyncio.Semaphore(CONCURRENT_STARTS)

    @contextlib.asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Wait for a turn, which lasts until the block ends or for TURN_SECONDS."""
        await self._turns.acquire()
        with contextlib.ExitStack() as turn:
            turn.callback(self._turns.release)
            turn.callback(asyncio.get_running_loop().call_later(TURN_SECONDS, turn.close).cancel)
            yield
