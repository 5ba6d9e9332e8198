"""
Decides when the routine updates of standbys run, in this cluster or in another one.

Updates that are due begin at the same moment, as one pass, so that they share their requests to each node.
See federation/decisions/0056-copies-in-passes.md.
"""

import contextlib
import math
import statistics
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass

from cluster.clock import monotonic
from cluster.data.copies.instant.exchanges import Exchanges
from cluster.machinery.objects import Key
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
    """Limits concurrent updates of one target, so that probes and leases do not wait, and measures their queue."""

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


@dataclass(slots=True)
class Turn:
    """An update's place in its pass."""

    lane: Lane | None = None
    """Where the new copy waits before it is sent."""
    waited: float = 0.0
    """The seconds for which the update has already waited."""
    cleaning: float = 0.0
    """The update sets it to the seconds that its nodes need to free a deleted copy."""


class Passes:
    """The routine updates of one process. A target is a cluster or a node that receives copies."""

    def __init__(self) -> None:
        self.exchanges = Exchanges()
        self._small: dict[str, Lane] = defaultdict(lambda: Lane(6, longest=2.0))
        self._large: dict[str, Lane] = defaultdict(lambda: Lane(3, longest=10.0))
        self._begun: dict[str, Slots] = defaultdict(lambda: Slots(ROUTINE_COPIES, 24, longest=10.0))
        """Limits the small updates that run together, because their copies age while they wait to be sent."""
        self._sent: dict[Key, int] = {}
        """The bytes of the last update, if that has succeeded."""

    async def run(self, key: Key, target: str, due: float, update: Callable[[Turn], Awaitable[object]]) -> float:
        """
        Run a routine update of the pass that was `due` then, and return the wait by which its interval is `stretched`.

        Small updates take their copies together, and then wait to send them. Any other one waits before it begins,
        because its queue can be long, and its copy would age there. The kernel's queue of deleted copies counts too.
        """
        began = monotonic()
        if self._sent.pop(key, LARGE_BYTES) < LARGE_BYTES:
            lane = self._small[target]
            async with self._begun[target].slot(key.namespace):
                await update(turn := Turn(lane, monotonic() - began))
        else:
            lane = self._large[target]
            async with lane.slot(key.namespace, began):
                await update(turn := Turn())
        # `stretched` expects half of the time for which a pass keeps the machines busy.
        return max(lane.wait_before(due), turn.cleaning / 2)

    def record_sent(self, key: Key, size: int) -> None:
        self._sent[key] = size

    def forget(self, key: Key) -> None:
        self._sent.pop(key, None)

    def keep_only(self, keys: Collection[Key]) -> None:
        self._sent = {key: size for key, size in self._sent.items() if key in keys}
