"""The work queue deduplicates keys, retries with backoff, and never processes a key concurrently."""

import asyncio

import pytest
import uvloop

from cluster.client.workqueue import ShutDown, WorkQueue
from tests.waiting import TIMEOUT


async def test_key_is_queued_only_once() -> None:
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a")
    queue.add("a")

    assert await queue.get() == "a"
    assert len(queue) == 0


async def test_key_added_during_processing_is_requeued() -> None:
    queue: WorkQueue[str] = WorkQueue()
    queue.add("a")
    await queue.get()
    queue.add("a")
    assert len(queue) == 0

    queue.done("a")

    assert await queue.get() == "a"


async def test_backoff_grows_until_forgotten() -> None:
    queue: WorkQueue[str] = WorkQueue(base_backoff=0.005)
    loop = asyncio.get_running_loop()
    started = loop.time()
    for _ in range(3):
        queue.add_rate_limited("a")
        queue.done(await queue.get())
    assert loop.time() - started >= 0.03
    assert queue.failures("a") == 3

    queue.forget("a")

    assert queue.failures("a") == 0


async def test_earlier_of_two_delays_wins() -> None:
    queue: WorkQueue[str] = WorkQueue()
    queue.add_after("a", 600)
    queue.add_after("a", 0.01)

    async with asyncio.timeout(TIMEOUT):
        assert await queue.get() == "a"


async def test_cancelled_worker_passes_on_its_wakeup() -> None:
    queue: WorkQueue[str] = WorkQueue()
    first, second = asyncio.create_task(queue.get()), asyncio.create_task(queue.get())
    await asyncio.sleep(0)
    queue.add("a")
    first.cancel()

    async with asyncio.timeout(TIMEOUT):
        assert await second == "a"


async def test_shutting_down_ends_the_workers() -> None:
    queue: WorkQueue[str] = WorkQueue()
    worker = asyncio.create_task(queue.get())
    await asyncio.sleep(0)
    queue.shut_down()

    with pytest.raises(ShutDown):
        await worker


def test_a_delay_that_is_already_over_can_be_repeated_with_uvloop() -> None:
    async def first_key() -> str:
        queue: WorkQueue[str] = WorkQueue()
        queue.add_after("a", 1e-6)
        queue.add_after("a", 3600)
        return await queue.get()

    loop = uvloop.new_event_loop()
    try:
        assert loop.run_until_complete(first_key()) == "a"
    finally:
        loop.close()
