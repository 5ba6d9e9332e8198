"""
Per-key exponential backoff that resets after a long period without failures.

Source of the contract: client-go, util/flowcontrol/backoff.go.
"""

from collections.abc import Callable, Hashable
from dataclasses import dataclass

from cluster.waiting import backoff_delay


@dataclass(slots=True)
class _Wait:
    failures: int
    since: float


class FailureBackoff:
    def __init__(self, first: float, last: float, clock: Callable[[], float]) -> None:
        """`first` and `last` are the initial and maximum delays, in seconds."""
        self._first, self._last, self._clock = first, last, clock
        self._waits: dict[Hashable, _Wait] = {}

    def left(self, key: Hashable) -> float:
        """Return the seconds until `key` may be retried."""
        wait = self._current(key)
        if wait is None:
            return 0.0
        return max(wait.since + backoff_delay(wait.failures, self._first, self._last) - self._clock(), 0.0)

    def failed(self, key: Hashable) -> None:
        wait, now = self._current(key), self._clock()
        self._waits[key] = _Wait(1 if wait is None else wait.failures + 1, now)

    def forget_old(self) -> None:
        for key in list(self._waits):
            self._current(key)

    def _current(self, key: Hashable) -> _Wait | None:
        wait = self._waits.get(key)
        if wait is not None and self._clock() - wait.since > 2 * self._last:
            del self._waits[key]
            return None
        return wait
