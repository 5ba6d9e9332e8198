"""The components of a single-process control plane fail independently."""

import asyncio

import pytest

from cluster.single_process import control_plane
from tests.waiting import TIMEOUT


async def test_failed_component_is_restarted(monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr(control_plane, "RESTART_SECONDS", 0.0)
    starts = 0
    running = asyncio.Event()

    async def part() -> None:
        nonlocal starts
        starts += 1
        if starts < 3:
            raise ExceptionGroup("its tasks", [ConnectionError("refused")])
        running.set()
        await asyncio.Event().wait()

    task = asyncio.create_task(control_plane.keep_running("controllers", part))
    async with asyncio.timeout(TIMEOUT):
        await running.wait()
    assert starts == 3
    assert "refused" in caplog.text
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


async def test_component_that_fails_while_it_is_cancelled_is_not_restarted() -> None:
    running = asyncio.Event()

    async def part() -> None:
        running.set()
        try:
            await asyncio.Event().wait()
        finally:
            raise ConnectionError("refused")

    task = asyncio.create_task(control_plane.keep_running("controllers", part))
    await running.wait()
    task.cancel()
    await asyncio.wait([task], timeout=TIMEOUT)
    assert task.cancelled()
