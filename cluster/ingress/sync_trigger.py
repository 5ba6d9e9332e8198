"""Schedule a reconcile loop: run it when triggered, and retry with exponential backoff after a failure."""

import asyncio
import contextlib

from cluster.waiting import Backoff

FIRST_PAUSE, LAST_PAUSE = 2.0, 30.0
"""Initial and maximum retry delay in seconds."""


class SyncTrigger:
    def __init__(self, debounce: float) -> None:
        """`debounce` is the time in seconds to wait for further triggers before running."""
        self._debounce = debounce
        self._triggered = asyncio.Event()
        self._backoff = Backoff(FIRST_PAUSE, LAST_PAUSE)
        """Current retry delay; 0 if no retry is pending."""

    def trigger_sync(self) -> None:
        self._triggered.set()

    async def next(self, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """Wait until the loop is triggered, a retry is due or `timeout` seconds have passed."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._backoff.delay or timeout):
                await self._triggered.wait()
        await asyncio.sleep(self._debounce)
        self._triggered.clear()

    def succeeded(self) -> None:
        self._backoff.reset()

    def failed(self) -> None:
        self._backoff.fail()
