"""
A work queue with two priorities, so that user changes are processed before resyncs.

A key is queued at most once. Adding it with high priority removes it from the low-priority queue.
"""

import asyncio
from collections.abc import Hashable
from typing import TypeVar

from cluster.client.workqueue import WorkQueue

K = TypeVar("K", bound=Hashable)


class PriorityQueue(WorkQueue[K]):
    """`add` queues a key with high priority, `add_slow` with low priority."""

    def __init__(self, *, base_backoff: float, max_backoff: float) -> None:
        super().__init__(base_backoff=base_backoff, max_backoff=max_backoff)
        self._slow: dict[K, None] = {}
        """Low-priority keys in insertion order."""
        self._shorter = asyncio.Event()

    def __len__(self) -> int:
        return len(self._waiting) + len(self._slow)

    def add(self, key: K) -> None:
        self._slow.pop(key, None)
        super().add(key)

    def add_slow(self, key: K) -> None:
        if key in self._working:
            self.add(key)  # it is being processed and will be requeued anyway
        elif not self._closed and key not in self._dirty and key not in self._slow:
            self._slow[key] = None
            self._wake()

    def is_worked_on(self, key: K) -> bool:
        return key in self._working

    async def until_shorter(self, length: int) -> None:
        """Wait until fewer than `length` keys are queued."""
        while len(self) >= length:
            self._shorter.clear()
            await self._shorter.wait()

    def _pop_next(self) -> K | None:
        key = super()._pop_next()
        if key is None and self._slow:
            key = next(iter(self._slow))
            del self._slow[key]
        if key is not None:
            self._shorter.set()
        return key
