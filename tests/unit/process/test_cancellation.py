"""A cancelled task ends even if its result arrived at the same time."""

import asyncio

import pytest

from cluster.process.cancellation import propagate_cancellation


@pytest.mark.parametrize("fails", [False, True])
async def test_cancellation_wins_over_simultaneous_result(fails: bool) -> None:
    coming: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    task = asyncio.create_task(propagate_cancellation(asyncio.wait_for(coming, 5)))
    await asyncio.sleep(0.01)
    if fails:
        coming.set_exception(OSError("refused"))
    else:
        coming.set_result("here")
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


async def test_uncancelled_task_returns_result() -> None:
    assert await propagate_cancellation(asyncio.sleep(0, "here")) == "here"
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.01):
            await propagate_cancellation(asyncio.sleep(5))
