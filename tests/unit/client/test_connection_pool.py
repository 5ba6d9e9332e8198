"""Watches start in turns, and a request that waits long for a connection is logged."""

import asyncio
import json

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from cluster.api import resources
from cluster.client import pacing, server_pool
from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import Gone, ServiceUnavailable
from tests.fakes import virtual_time
from tests.waiting import until


async def test_an_expired_watch_and_its_relist_share_one_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    connections = set()

    async def respond(request: web.BaseRequest) -> web.StreamResponse:
        connections.add(request.transport)
        if "watch" not in request.query:
            return web.Response(text="{}")
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(json.dumps({"type": "ERROR", "object": Gone("too old").status}).encode() + b"\n")
        await asyncio.sleep(0.01)
        return response

    monkeypatch.setattr("cluster.client.rest._END_OF_WATCH_SECONDS", None)
    async with RawTestServer(respond) as server:
        config = ClientConfig(servers=(f"http://127.0.0.1:{server.port}",))
        async with ApiClient(config, connections=server_pool.SHARED_WITH_WATCHES) as client:
            with pytest.raises(Gone):
                await anext(client.watch(resources.NODES))
            await client.list(resources.NODES)
    assert len(connections) == 1


async def test_a_watch_fails_when_the_client_gets_new_credentials() -> None:
    ended = asyncio.Event()

    async def respond(request: web.BaseRequest) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b'{"type": "ADDED", "object": {}}\n')
        await ended.wait()
        return response

    async with RawTestServer(respond) as server:
        config = ClientConfig(servers=(f"http://127.0.0.1:{server.port}",))
        async with ApiClient(config) as client:
            await anext(watch := client.watch(resources.NODES))
            waiting = asyncio.ensure_future(anext(watch))
            await client.use(config)
            with pytest.raises(ServiceUnavailable):
                await waiting
        ended.set()


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_requests_that_outlive_the_client_leave_no_connection_open(is_cancelled: bool) -> None:
    arrivals, may_answer = asyncio.Queue(), asyncio.Event()

    async def respond(request: web.BaseRequest) -> web.Response:
        arrivals.put_nowait(request.transport)
        await may_answer.wait()
        return web.Response(text="{}")

    async with RawTestServer(respond) as server:
        async with ApiClient(ClientConfig(servers=(f"http://127.0.0.1:{server.port}",))) as client:
            requests = asyncio.gather(*(client.list(resources.NODES) for _ in range(3)), return_exceptions=True)
            for _ in range(3):
                await arrivals.get()
        retries = [await arrivals.get() for _ in range(3)]
        if is_cancelled:
            requests.cancel()
        else:
            may_answer.set()
        await asyncio.gather(requests, return_exceptions=True)
        may_answer.set()
        assert not client._sessions
        await until(lambda: all(each.is_closing() for each in retries), "the connections are closed")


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
