"""A request that waits long for one of the client's connections is logged."""

import asyncio

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cluster.client import server_pool
from cluster.client.kubeconfig import ClientConfig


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
