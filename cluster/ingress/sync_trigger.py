"""Schedule a reconcile loop: run it when triggered, and retry with exponential backoff after a failure."""

import asyncio
import contextlib

FIRST_PAUSE, LAST_PAUSE = 2.0, 30.0
"""Initial and maximum retry delay in seconds."""


class SyncTrigger:
    def __init__(self, debounce: float) -> None:
        """`debounce` is the time in seconds to wait for further triggers before running."""
        self._debounce = debounce
        self._triggered = asyncio.Event()
        self._pause = 0.0
        """Current retry delay; 0 if no retry is pending."""

    def trigger_sync(self) -> None:
        self._triggered.set()

    async def next(self, timeout: float | None = None) -> None:  # noqa: ASYNC109
        """Wait until the loop is triggered, a retry is due or `timeout` seconds have passed."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._pause or timeout):
                await self._triggered.wait()
        await asyncio.sleep(self._debounce)
        self._triggered.clear()

    def succeeded(self) -> None:
        self._pause = 0.0

    def failed(self) -> None:
        self._pause = min(2 * self._pause or FIRST_PAUSE, LAST_PAUSE)
