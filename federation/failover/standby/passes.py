"""
Decides when the routine updates of warm standbys run. See federation/decisions/0056-copies-in-passes.md.

Updates that are due begin at the same moment, as one pass, so that they share their requests to each node.
"""

import contextlib
import math
import statistics
from collections import deque
from collections.abc import AsyncIterator, Iterable

from cluster.clock import monotonic
from cluster.shares.limits import ROUTINE_COPIES
from cluster.shares.turns import Slots

LARGE_BYTES = 4 * 2**20
"""An application whose last update has sent more does not use the slots of the small ones."""
_NOTICE_SECONDS = 10
"""The loss counts until the federation notices that a site is silent."""
_LONGEST_INTERVAL = 60
"""A failover waits for a dead node unless the copy is fresh, whatever the objective allows."""
_BUSY_WAIT, _REMEMBERED_SECONDS, _EARLY_SECONDS = 2.0, 30.0, 0.1


def longest_interval(loss_seconds: int) -> int:
    """Return the interval that still meets a limit on the loss. A copy itself takes a while, and one may fail."""
    return (loss_seconds - _NOTICE_SECONDS) // 3


def stretched(interval: int, wait: float, limits: Iterable[int | None]) -> int:
    """
    Return the multiple of `interval` that leaves the machines room, within the application's `limits` on its loss.

    The median `wait` of the updates is about half of a pass, so passes then fill at most two thirds of the time.
    Without a limit, the interval is all that the user has asked for, and it stays.
    """
    longest = min(longest_interval(min(filter(None, limits), default=0)), _LONGEST_INTERVAL)
    wanted = math.ceil(3 * wait / interval) if wait > _BUSY_WAIT else 1
    return interval * max(1, min(wanted, longest // interval))


def until_next_pass(began: float, interval: int) -> float:
    """Return the seconds until the pass after the one that began then. A timer may have fired slightly early."""
    return max(0.0, ((began + _EARLY_SECONDS) // interval + 1) * interval - monotonic())


class Lane:
    """Limits concurrent updates of one cluster, so that probes and leases do not wait, and measures their queue."""

    def __init__(self, slots: int, longest: float) -> None:
        self._slots = Slots(ROUTINE_COPIES, slots, longest=longest)
        self._waits: deque[tuple[float, float]] = deque(maxlen=512)
        """When each one ended, and its length."""

    @contextlib.asynccontextmanager
    async def slot(self, namespace: str, since: float) -> AsyncIterator[None]:
        """Hold a slot during the block. The update has been waiting for its turn `since` then."""
        async with self._slots.slot(namespace):
            self._waits.append((now := monotonic(), now - since))
            yield

    def wait_before(self, began: float) -> float:
        """Return the median wait in the last passes. All updates of a pass get the same, so they stay together."""
        earlier = [(ended, seconds) for ended, seconds in self._waits if began - 2 * _LONGEST_INTERVAL < ended < began]
        recent = [seconds for ended, seconds in earlier if ended > earlier[-1][0] - _REMEMBERED_SECONDS]
        return statistics.median(recent) if recent else 0.0
