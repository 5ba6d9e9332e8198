"""Failures are retried with backoff, and a trigger runs the loop immediately."""

import asyncio
import itertools

from cluster.ingress.sync_trigger import SyncTrigger
from tests.fakes import virtual_time


def test_backoff_grows_and_trigger_interrupts_it() -> None:
    async def play() -> list[float]:
        loop, attempts, times = asyncio.get_running_loop(), SyncTrigger(debounce=0.0), [0.0]
        attempts.trigger_sync()
        loop.call_later(35.0, attempts.trigger_sync)
        for _ in range(6):
            await attempts.next()
            times.append(loop.time())
            attempts.failed()
        return [round(later - before) for before, later in itertools.pairwise(times)]

    assert virtual_time.run(play()) == [0, 2, 4, 8, 16, 5]
