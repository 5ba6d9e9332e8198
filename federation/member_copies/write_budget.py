"""
Rate limits writes to a member. The rate halves on a 429 and then recovers slowly.

With additive increase and multiplicative decrease, all writers to one server converge on a fair share.
"""

import asyncio
from collections.abc import Callable

RATE = 200.0  # writes per second
MIN_RATE = 1.0  # minimum writes per second
BURST = 0.25  # burst size, in seconds of writes
RECOVERY = 10.0  # writes per second regained each second after a 429
LONGEST_PAUSE = 60.0  # seconds; caps Retry-After so that one header cannot stop a member for an hour


class Budget:
    """A token bucket. Call `await take()` before each write. Not thread-safe."""

    def __init__(self, clock: Callable[[], float], rate: float = RATE) -> None:
        self._clock = clock
        self._max_rate = rate
        self.rate = rate
        self._raised = clock()
        self._tokens = rate * BURST
        self._counted = clock()
        self._paused_until = 0.0

    async def take(self) -> None:
        while True:
            wait = self.next_in()
            if wait <= 0:
                break
            await asyncio.sleep(wait)
        self._tokens -= 1

    def next_in(self) -> float:
        """Return the seconds until the next write is allowed."""
        now = self._clock()
        self.rate = min(self._max_rate, self.rate + max(0.0, now - self._raised) * RECOVERY)
        self._raised = max(now, self._paused_until)
        self._tokens = min(max(1.0, self.rate * BURST), self._tokens + (now - self._counted) * self.rate)
        self._counted = now
        if now < self._paused_until:
            return self._paused_until - now
        return 0.0 if self._tokens >= 1 else (1 - self._tokens) / self.rate

    def refused(self, retry_after: float | None) -> None:
        """Handle a 429. Rejections of concurrent requests count once."""
        now = self._clock()
        if now < self._paused_until:
            return
        self.rate = max(MIN_RATE, self.rate / 2)
        self._tokens = 0.0
        self._paused_until = now + min(retry_after if retry_after is not None else 1.0, LONGEST_PAUSE)
        self._raised = self._paused_until
