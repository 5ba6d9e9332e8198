"""
A work queue with two priorities, so that user changes are processed before resyncs, in which namespaces take turns.

A key is queued at most once. Adding it with high priority removes it from the low-priority queue. A burst of changes in
one namespace delays another namespace by one key per turn.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Hashable
from typing import Generic, TypeVar

from cluster.client.workqueue import WorkQueue
from cluster.clock import monotonic

K = TypeVar("K", bound=Hashable)

SLOW_TURN = 4
"""Every fourth key may be a low-priority key of a namespace that has no high-priority keys."""


def _namespace(key: object) -> str:
    return getattr(key, "namespace", "")


class _Turns(Generic[K]):
    """Keys in insertion order per namespace, and namespaces in round-robin order."""

    def __init__(self) -> None:
        self.namespaces: OrderedDict[str, OrderedDict[K, None]] = OrderedDict()
        self.size = 0

    def add(self, key: K) -> bool:
        """Add the key and return whether it is new."""
        keys = self.namespaces.setdefault(_namespace(key), OrderedDict())
        if key in keys:
            return False
        keys[key] = None
        self.size += 1
        return True

    def discard(self, key: K) -> None:
        keys = self.namespaces.get(_namespace(key))
        if keys is not None and key in keys:
            del keys[key]
            self.size -= 1
            if not keys:
                del self.namespaces[_namespace(key)]

    def take(self, namespace: str) -> K:
        """Remove the namespace's oldest key, and move the namespace to the end."""
        key = next(iter(self.namespaces[namespace]))
        self.namespaces.move_to_end(namespace)
        self.discard(key)
        return key


class PriorityQueue(WorkQueue[K]):
    """`add` queues a key with high priority, `add_slow` with low priority. Keys are grouped by their `namespace`."""

    def __init__(self, *, base_backoff: float, max_backoff: float) -> None:
        super().__init__(base_backoff=base_backoff, max_backoff=max_backoff)
        self._urgent: _Turns[K] = _Turns()
        self._slow: _Turns[K] = _Turns()
        self._taken = 0
        self._shorter = asyncio.Event()

    def __len__(self) -> int:
        return self._urgent.size + self._slow.size

    def add(self, key: K) -> None:
        self._slow.discard(key)
        super().add(key)

    def add_slow(self, key: K) -> None:
        if key in self._working:
            self.add(key)  # it is being processed and will be requeued anyway
        elif not self._closed and key not in self._dirty and self._slow.add(key):
            self._wake()

    async def get(self) -> K:
        if len(self):
            await asyncio.sleep(0)  # a resync needs no I/O, and would delay the probes of members until they time out
        return await super().get()

    def is_worked_on(self, key: K) -> bool:
        return key in self._working

    async def until_shorter(self, length: int) -> None:
        """Wait until fewer than `length` low-priority keys are queued."""
        while self._slow.size >= length:
            self._shorter.clear()
            await self._shorter.wait()

    def _enqueue(self, key: K) -> None:
        self._urgent.add(key)
        self._since[key] = monotonic()
        self._wake()

    def _pop_next(self) -> K | None:
        if not len(self):
            return None
        self._shorter.set()
        self._taken += 1
        if not self._urgent.size or self._taken % SLOW_TURN == 0:
            quiet = next(
                (namespace for namespace in self._slow.namespaces if namespace not in self._urgent.namespaces), None
            )
            if quiet is not None:
                return self._slow.take(quiet)
        key = self._urgent.take(next(iter(self._urgent.namespaces)))
        self._dirty.discard(key)
        self._waits[key] = monotonic() - self._since.pop(key)
        return key
