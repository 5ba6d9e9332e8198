"""Divide a queue, a number of concurrent operations or a rate among namespaces."""

import asyncio
import contextlib
from collections import Counter, OrderedDict, deque
from collections.abc import AsyncIterator, Container, Hashable, Iterator
from typing import Generic, TypeVar

from cluster.clock import monotonic
from cluster.shares.limits import Limit

K = TypeVar("K", bound=Hashable)


class Turns(Generic[K]):
    """A queue without duplicates in which namespaces take turns. Within a namespace, the oldest key is first."""

    def __init__(self) -> None:
        self.namespaces: OrderedDict[str, OrderedDict[K, None]] = OrderedDict()
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[K]:
        return (key for keys in self.namespaces.values() for key in keys)

    def add(self, namespace: str, key: K) -> bool:
        """Add the key and return whether it is new."""
        keys = self.namespaces.setdefault(namespace, OrderedDict())
        if key in keys:
            return False
        keys[key] = None
        self._size += 1
        return True

    def discard(self, namespace: str, key: K) -> None:
        keys = self.namespaces.get(namespace)
        if keys is not None and key in keys:
            del keys[key]
            self._size -= 1
            if not keys:
                del self.namespaces[namespace]

    def take(self, skipped: Container[str] = ()) -> tuple[str, K] | None:
        """Remove and return the next key with its namespace, which then waits for all others."""
        for namespace, keys in self.namespaces.items():
            if namespace not in skipped:
                key = next(iter(keys))
                self.namespaces.move_to_end(namespace)
                self.discard(namespace, key)
                return namespace, key
        return None


class Slots:
    """Limits concurrent operations, for each namespace and in total. Waiting namespaces take turns."""

    def __init__(self, limit: Limit, total: int) -> None:
        self.limit, self._free = limit, total
        self._running: Counter[str] = Counter()
        self._full: set[str] = set()
        self._waiting: Turns[asyncio.Future[None]] = Turns()

    @contextlib.asynccontextmanager
    async def slot(self, namespace: str) -> AsyncIterator[None]:
        """Wait for a slot, and keep it during the block."""
        granted: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.add(namespace, granted)
        self._grant()
        try:
            await granted
            yield
        finally:
            self._waiting.discard(namespace, granted)
            if granted.done() and not granted.cancelled():
                self._count(namespace, -1)
                self._grant()

    def _grant(self) -> None:
        while self._free and (waiter := self._waiting.take(self._full)):
            namespace, granted = waiter
            if not granted.cancelled():
                granted.set_result(None)
                self._count(namespace, 1)

    def _count(self, namespace: str, change: int) -> None:
        self._free -= change
        self._running[namespace] += change
        (self._full.add if self._running[namespace] >= self.limit.amount else self._full.discard)(namespace)
        if not self._running[namespace]:
            del self._running[namespace]


class Rate:
    """Limits how often each namespace does something within any period of `seconds`."""

    def __init__(self, limit: Limit, seconds: float) -> None:
        self.limit, self._seconds = limit, seconds
        self._times: OrderedDict[str, deque[float]] = OrderedDict()
        """The latest times of each namespace. The namespace that has been idle longest is first."""

    def delay(self, namespace: str) -> float:
        """Return the seconds until the next use is allowed."""
        times = self._times.get(namespace) or deque()
        return max(times[0] + self._seconds - monotonic(), 0.0) if len(times) == self.limit.amount else 0.0

    def count(self, namespace: str) -> None:
        now = monotonic()
        while self._times and next(iter(self._times.values()))[-1] + self._seconds <= now:
            self._times.popitem(last=False)
        times = self._times.setdefault(namespace, deque(maxlen=self.limit.amount))
        times.append(now)
        self._times.move_to_end(namespace)

    async def wait(self, namespace: str) -> None:
        """Wait until one use is allowed, and count it."""
        while seconds := self.delay(namespace):  # noqa: ASYNC110 - only time frees a use
            await asyncio.sleep(max(seconds, 0.01))
        self.count(namespace)
