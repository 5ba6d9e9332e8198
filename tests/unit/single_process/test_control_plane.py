"""The components of a single-process control plane fail independently."""

import asyncio

import pytest

from cluster.api import resources
from cluster.machinery.status_errors import ServiceUnavailable
from cluster.single_process import control_plane
from cluster.single_process.readiness import until_ready
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.waiting import TIMEOUT, cancel_and_wait, until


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


async def test_slow_api_server_is_reported_without_a_traceback(caplog: pytest.LogCaptureFixture) -> None:
    async def part() -> None:
        raise ExceptionGroup("its tasks", [ExceptionGroup("logins", [ServiceUnavailable("i/o timeout")])])

    task = asyncio.create_task(control_plane.keep_running("controllers", part))
    await until(lambda: caplog.records)
    await cancel_and_wait(task)

    assert (caplog.messages[0], caplog.records[0].exc_info) == ("restarting the controllers: i/o timeout", None)


async def test_startup_outlasts_a_request_that_times_out() -> None:
    api, timeouts = MemoryApi(), [ServiceUnavailable("i/o timeout")]
    await api.create(resources.SERVICE_ACCOUNTS, {"metadata": {"name": "default", "namespace": "default"}})

    class SlowClient(MemoryClient):
        async def get(self, *arguments, **named):
            if timeouts:
                raise timeouts.pop()
            return await super().get(*arguments, **named)

    await until_ready(SlowClient(api), frozenset({"serviceaccount-controller"}))

    assert not timeouts
