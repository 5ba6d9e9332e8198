"""The budget of unauthenticated connections, with real sockets on both event loops."""

import asyncio
import contextlib
import ssl
from pathlib import Path

import pytest
import uvloop
from aiohttp import web

from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.node.serving_certificate import serving_pair
from cluster.net.bounded_site import BoundedSite, exempt
from cluster.net.connection_budget import ConnectionBudget

LIMIT, FLOOD = 5, 40
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def get(streams: Streams, path: str) -> bytes:
    streams[1].write(f"GET {path} HTTP/1.1\r\nHost: node\r\n\r\n".encode())
    return (await streams[0].readuntil(b"\r\n\r\n")).split()[1]


def abort(writer: asyncio.StreamWriter) -> None:
    if not writer.is_closing():
        writer.transport.abort()


async def flood(server: ssl.SSLContext | None, client: ssl.SSLContext | None) -> None:
    budget = ConnectionBudget(LIMIT)

    async def handle(request: web.BaseRequest) -> web.Response:
        if request.path == "/authorized":
            exempt(budget, request)
        return web.Response()

    runner = web.ServerRunner(web.Server(handle, access_log=None), shutdown_timeout=0.1)
    await runner.setup()
    site = BoundedSite(runner, "127.0.0.1", 0, budget, server)
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(runner.cleanup)
        await site.start()

        async def connect(source: str, tls: ssl.SSLContext | None) -> Streams:
            streams = await asyncio.open_connection("127.0.0.1", site.port, ssl=tls, local_addr=(source, 0))
            stack.callback(abort, streams[1])
            return streams

        other, authorized = await connect("127.0.0.2", client), await connect("127.0.0.1", client)
        assert await get(authorized, "/authorized") == b"200"
        for _ in range(FLOOD):  # connections that have ended do not count
            ended = await connect("127.0.0.2", client)
            ended[1].write(b"GET / HTTP/1.0\r\n\r\n")
            await ended[0].read()
            abort(ended[1])
            await asyncio.sleep(0.002)
        silent = [await connect("127.0.0.1", None) for _ in range(FLOOD)]
        for reader, _ in silent[:-LIMIT]:
            assert await reader.read() == b""
        for streams in (other, authorized, await connect("127.0.0.1", client)):
            assert await get(streams, "/") == b"200"


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
def test_flood_closes_only_the_unauthenticated_connections_of_its_sender(tmp_path: Path, new_loop, tls: bool) -> None:
    server = client = None
    if tls:
        certificate, key = serving_pair(KubeletSettings(node_name="node", root_dir=str(tmp_path)), ("127.0.0.1",))
        server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.load_cert_chain(certificate, key)
        client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(flood(server, client))
