"""Lets a few applications at a time work in each cluster, those with the highest priority first."""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator


class ClusterTurns:
    def __init__(self, *, width: int, longest: float, gather: float = 0.0) -> None:
        """
        Create an empty queue.

        Args:
            longest: the seconds after which an application that is slow or stuck no longer holds up others.
            gather: the seconds for which an application waits for others that may have a higher priority.
        """
        self._width, self._longest, self._gather = width, longest, gather
        self._numbers = itertools.count()
        self._waiting: dict[tuple[int, int, str], asyncio.Event] = {}
        """By the negated priority, the order of arrival and the cluster."""
        self._running: set[tuple[int, int, str]] = set()

    @contextlib.asynccontextmanager
    async def turn(self, cluster: str, priority: int = 0) -> AsyncIterator[None]:
        entry, loop = (-priority, next(self._numbers), cluster), asyncio.get_running_loop()
        admitted = self._waiting[entry] = asyncio.Event()
        timer = loop.call_later(self._gather, self._admit, cluster)
        try:
            await admitted.wait()
            timer.cancel()
            timer = loop.call_later(self._longest, self._end, entry)
            yield
        finally:
            timer.cancel()
            self._end(entry)

    def _end(self, entry: tuple[int, int, str]) -> None:
        self._waiting.pop(entry, None)
        self._running.discard(entry)
        self._admit(entry[2])

    def _admit(self, cluster: str) -> None:
        free = self._width - sum(entry[2] == cluster for entry in self._running)
        for entry in sorted(entry for entry in self._waiting if entry[2] == cluster)[:free]:
            self._running.add(entry)
            self._waiting.pop(entry).set()
