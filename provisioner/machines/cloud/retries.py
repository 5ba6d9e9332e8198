"""Repeat cloud calls that fail for a passing reason."""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TypeVar

from cluster.clock import monotonic
from provisioner.machines.cloud.driver import InUseError, NotYetError, UncertainError

ResultT = TypeVar("ResultT")
MIN_REPEATS = 4
"""A single slow call may use up the timeout, so this many repeats are always made."""


@dataclass(frozen=True, slots=True)
class Backoff:
    """How long to wait for a cloud, in seconds."""

    timeout: float
    interval: float

    def pauses(self) -> Iterator[float]:
        """Yield the pause before each repeat. Pauses start short, and end after the timeout."""
        deadline, repeats = monotonic() + self.timeout, 0
        while repeats < MIN_REPEATS or monotonic() < deadline:
            yield self.interval / 2 ** max(MIN_REPEATS - repeats, 0)
            repeats += 1

    def retrying(self, call: Callable[[], ResultT]) -> ResultT:
        """Return the result of an idempotent call. Raises the last error if it keeps failing."""
        for pause in self.pauses():
            try:
                return call()
            except (NotYetError, InUseError, UncertainError):
                time.sleep(pause)
        return call()
