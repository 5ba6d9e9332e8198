"""The clock and the request limits of a simulated cloud."""

import time

SPEED = 200.0
"""Simulated seconds in a real one. Tests poll this much faster than a command does."""


class Clock:
    """Counts only forward, because virtual time starts at zero in each event loop."""

    def __init__(self) -> None:
        self.speed, self._now, self._read_at = SPEED, 0.0, time.monotonic()

    def now(self) -> float:
        before, self._read_at = self._read_at, time.monotonic()
        self._now += max(self._read_at - before, 0) * self.speed
        return self._now

    def skip_to(self, moment: float) -> None:
        self._now = max(self.now(), moment)


class TokenBucket:
    def __init__(self, clock: Clock, size: int, per_second: float) -> None:
        self._clock, self._per_second, self._filled_at = clock, per_second, clock.now()
        self.size = self.left = self.lowest = size

    def take(self) -> bool:
        """Return whether one more request is allowed."""
        before, self._filled_at = self._filled_at, self._clock.now()
        self.left = min(self.size, self.left + (self._filled_at - before) * self._per_second)
        if self.left < 1:
            return False
        self.left -= 1
        self.lowest = min(self.lowest, self.left)
        return True
