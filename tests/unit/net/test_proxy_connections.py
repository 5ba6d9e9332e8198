"""Client connections on the Python versions that hosts have."""

import asyncio
import ssl
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web
from aiohttp.connector import NEEDS_CLEANUP_CLOSED
from aiohttp.test_utils import TestServer

from cluster.net.proxy_connections import connector_through
from cluster.pki.self_signed import make_self_signed
from tests.allowed_skips import PYTHON_CLOSES_TLS


@pytest.mark.skipif(not NEEDS_CLEANUP_CLOSED, reason=PYTHON_CLOSES_TLS)
@pytest.mark.filterwarnings("ignore:unclosed transport:ResourceWarning")
async def test_a_client_closes_though_a_connection_was_closed_twice(tmp_path: Path) -> None:
    make_self_signed(tmp_path / "crt", tmp_path / "key", ["localhost"], ["127.0.0.1"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "crt", tmp_path / "key")

    async def answer(_: web.Request) -> web.StreamResponse:
        response = web.Response(text="well")
        response.force_close()
        return response

    application = web.Application()
    application.router.add_get("/", answer)
    server = TestServer(application, scheme="https")
    await server.start_server(ssl=context)
    connector = connector_through("", ssl=False)
    async with aiohttp.ClientSession(connector=connector) as session:
        async with session.get(server.make_url("/")) as response:
            assert await response.text() == "well"
        (closed,) = connector._cleanup_closed_transports
        assert closed is not None
        closed.close()
        connector._cleanup_closed()
        connector._cleanup_closed_transports.append(closed)
    await asyncio.sleep(0)
    await server.close()
