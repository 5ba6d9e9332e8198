"""The BackupSchedules whose application has to be decided again, and the callers who wait for that."""

import asyncio
from collections.abc import Callable, Iterable
from typing import NamedTuple

from cluster.client.workqueue import WorkQueue
from cluster.machinery.objects import Key
from federation.api.records.state import DataState

_MAX_BACKOFF = 5.0
"""Seconds. No failover begins while a decision cannot be stored, so it is retried soon after any outage."""
Correction = Callable[[DataState], DataState]


class Call(NamedTuple):
    schedule: Key
    correction: Correction | None
    done: asyncio.Future[None]


class DecisionQueue:
    def __init__(self) -> None:
        self.keys: WorkQueue[Key] = WorkQueue(max_backoff=_MAX_BACKOFF)
        self._calls: list[Call] = []

    async def decide(self, schedule: Key, correction: Correction | None = None) -> None:
        """
        Return when a decision that has begun after this call is stored. The controller repeats it until then.

        The decision begins with the state that `correction` returns.
        """
        self._calls.append(call := Call(schedule, correction, asyncio.get_running_loop().create_future()))
        self.keys.add(schedule)
        try:
            await call.done
        finally:
            self._calls.remove(call)

    def calls_for(self, schedules: Iterable[Key]) -> list[Call]:
        wanted = set(schedules)
        return [call for call in self._calls if call.schedule in wanted and not call.done.done()]
