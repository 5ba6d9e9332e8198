"""Watches start in turns, and a request that waits long for a connection is logged."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cluster.client import pacing, server_pool
from cluster.client.kubeconfig import ClientConfig
from tests.fakes import virtual_time


async def test_queued_requests_are_logged_once(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def respond(_: web.BaseRequest) -> web.Response:
        return web.Response(text="{}")

    monkeypatch.setattr(server_pool, "QUEUED_WARNING", 0.0)
    async with (
        RawTestServer(respond) as server,
        server_pool.ServerPool(ClientConfig(servers=(f"http://127.0.0.1:{server.port}",)), connections=1) as pool,
    ):
        await pool.request("GET", "/alone")
        await asyncio.gather(*(pool.request("GET", path) for path in ("/first", "/queued", "/queued")))

    [warning] = [record.getMessage() for record in caplog.records if record.name == server_pool.__name__]
    assert warning.startswith("GET /queued took")


def test_watches_start_in_turns_and_hanging_ones_do_not_block_the_others() -> None:
    async def story() -> None:
        pacer, started = pacing.Pacer(), []

        async def start(seconds: float) -> None:
            async with pacer.turn():
                started.append(round(asyncio.get_running_loop().time() - began))
                await asyncio.sleep(seconds)

        turns = pacing.CONCURRENT_STARTS
        for _ in range(2):  # the second round shows that no turn is lost or returned twice
            began = asyncio.get_running_loop().time()
            await asyncio.gather(*(start(seconds) for seconds in (100, 1, 1) for _ in range(turns)))
            assert started == [0] * turns + [5] * turns + [6] * turns
            started.clear()

    virtual_time.run(story())
