"""Lets a few applications at a time take over their copies in each cluster, those with the highest priority first."""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator

WIDTH = 8
GATHER_SECONDS = 0.25
"""The leases of a lost site end together, but each failover notices that by itself."""
LONGEST_TURN = 20.0
"""Seconds after which an application that is stuck no longer holds up others."""


class RecoveryQueue:
    def __init__(self) -> None:
        self._numbers = itertools.count()
        self._waiting: dict[tuple[int, int, str], asyncio.Event] = {}
        """By the negated priority, the order of arrival and the cluster."""
        self._running: set[tuple[int, int, str]] = set()

    @contextlib.asynccontextmanager
    async def turn(self, cluster: str, priority: int) -> AsyncIterator[None]:
        entry, loop = (-priority, next(self._numbers), cluster), asyncio.get_running_loop()
        admitted = self._waiting[entry] = asyncio.Event()
        timer = loop.call_later(GATHER_SECONDS, self._admit, cluster)
        try:
            await admitted.wait()
            timer.cancel()
            timer = loop.call_later(LONGEST_TURN, self._end, entry)
            yield
        finally:
            timer.cancel()
            self._end(entry)

    def _end(self, entry: tuple[int, int, str]) -> None:
        self._waiting.pop(entry, None)
        self._running.discard(entry)
        self._admit(entry[2])

    def _admit(self, cluster: str) -> None:
        free = WIDTH - sum(entry[2] == cluster for entry in self._running)
        for entry in sorted(entry for entry in self._waiting if entry[2] == cluster)[:free]:
            self._running.add(entry)
            self._waiting.pop(entry).set()
