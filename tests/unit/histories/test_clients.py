"""Each operation of a history is one request."""

import asyncio

import aiohttp
import pytest

from tests.histories.clients import new_session


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
async def test_a_write_whose_server_dies_is_not_sent_again(method):
    heads = []

    async def die(reader, writer):
        heads.append(await reader.readuntil(b"\r\n\r\n"))
        writer.close()

    async with await asyncio.start_server(die, "127.0.0.1", 0) as server, new_session() as session:
        with pytest.raises(aiohttp.ClientConnectionError):
            await session.request(method, f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/")

    assert len(heads) == 1
