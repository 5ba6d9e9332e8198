"""
Exponential backoff for crashing containers and image pulls: 10 s, doubling up to 300 s.

The caller supplies the time. Source: upstream pkg/kubelet, MaxCrashLoopBackOff and client-go's flowcontrol.Backoff.
"""

from dataclasses import dataclass, field

INITIAL_SECONDS = 10.0
LONGEST_SECONDS = 300.0
FORGET_AFTER_SECONDS = 2 * LONGEST_SECONDS
"""A container that ran this long restarts without delay."""


@dataclass
class BackOff:
    """Tracks one backoff delay per key. `now` and `since` are seconds on the same clock."""

    initial: float = INITIAL_SECONDS
    longest: float = LONGEST_SECONDS
    _entries: dict[str, tuple[float, float]] = field(default_factory=dict)

    def wait_until(self, key: str, since: float) -> float | None:
        """Return the earliest retry time after a failure at `since`, or None to retry immediately."""
        entry = self._entries.get(key)
        if entry is None or since - entry[1] > FORGET_AFTER_SECONDS:
            return None
        return since + entry[0]

    def delay(self, key: str) -> float:
        """Return the current delay in seconds, or 0 if there is none."""
        return self._entries.get(key, (0.0, 0.0))[0]

    def grow(self, key: str, now: float) -> float:
        """Record an attempt at `now` and return the delay that applies if it fails."""
        entry = self._entries.get(key)
        if entry is None or now - entry[1] > FORGET_AFTER_SECONDS:
            delay = min(self.initial, self.longest)
        else:
            delay = min(entry[0] * 2, self.longest)
        self._entries[key] = (delay, now)
        return delay

    def forget(self, key: str) -> None:
        self._entries.pop(key, None)


def format_seconds(seconds: float) -> str:
    """Format a duration as Go does: `10s`, `1m20s`, `5m0s`."""
    total = int(seconds)
    return f"{total // 60}m{total % 60}s" if total >= 60 else f"{total}s"
