"""A controller that makes no progress fails its health check; one that only rejects an object does not."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from cluster.client import progress
from cluster.client.controller import Controller
from cluster.client.metrics import exposition
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import Forbidden, InternalError, ServiceUnavailable, Unauthorized
from tests.fakes import virtual_time


def raising(error: Exception, cause: Exception | None = None) -> Callable[[], Awaitable[None]]:
    async def fail() -> None:
        raise error from cause

    return fail


@pytest.mark.parametrize(
    ("fault", "stuck"),
    [
        (lambda: asyncio.sleep(1000), True),
        (raising(ServiceUnavailable("no response"), TimeoutError()), True),
        (raising(Unauthorized("invalid token")), True),
        (raising(ServiceUnavailable("the node is unreachable")), False),
        (raising(Forbidden("exceeded quota")), False),
        (raising(InternalError("failed calling webhook")), False),
    ],
)
def test_health_follows_progress(fault: Callable[[], Awaitable[None]], stuck: bool) -> None:
    async def story() -> None:
        faulty = True

        async def reconcile(_: Key) -> None:
            if faulty:
                await fault()

        controller = Controller("ships", reconcile)
        running = asyncio.create_task(controller.run())
        await asyncio.sleep(3600)
        assert progress.checks()["ships"](), "an idle controller is healthy"
        controller.queue.add(Key("", "a"))
        await asyncio.sleep(200)
        assert progress.checks()["ships"]()
        await asyncio.sleep(300)
        assert progress.checks()["ships"]() is not stuck
        assert f'hanse_controller_stuck{{name="ships"}} {int(stuck)}' in exposition()
        faulty = False
        await asyncio.sleep(600)
        assert progress.checks()["ships"]()
        running.cancel()
        await asyncio.wait([running])
        assert "ships" not in progress.checks()

    virtual_time.run(story())
