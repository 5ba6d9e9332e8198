"""
Carry the stream of an instant copy from and to a kubelet, over a WebSocket through the API server.

The first text message has the key. Binary messages are the stream, and a text message ends it. The kubelet's only text
message is its result: empty, or an error.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator

import aiohttp

from cluster.backups.errors import BackupError
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ServiceUnavailable, from_status
from cluster.net.connection_errors import why

_MESSAGE_BYTES = 256 * 1024
_ERROR_LENGTH = 1000


async def download(
    client: ApiClient, path: str, base: str, key: bytes, position: str = ""
) -> AsyncGenerator[bytes, None]:
    async with _connected(client, path, base, key, position) as socket:
        while (chunk := await _next_chunk(socket)) is not None:
            yield chunk


async def upload(client: ApiClient, path: str, base: str, key: bytes, chunks: AsyncIterable[bytes]) -> None:
    async with _connected(client, path, base, key) as socket:
        tasks = writing, result = asyncio.create_task(_write(socket, chunks)), asyncio.create_task(_next_chunk(socket))
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            if writing.done():
                writing.result()
            if await result is not None:
                raise BackupError("the node sent data instead of a result")
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)


async def _write(socket: aiohttp.ClientWebSocketResponse, chunks: AsyncIterable[bytes]) -> None:
    """If the connection closes, the reader of the result reports why."""
    async for chunk in chunks:
        try:
            for start in range(0, len(chunk), _MESSAGE_BYTES):
                await socket.send_bytes(chunk[start : start + _MESSAGE_BYTES])
        except ConnectionError:
            return
    with contextlib.suppress(ConnectionError):
        await socket.send_str("")


async def _next_chunk(socket: aiohttp.ClientWebSocketResponse) -> bytes | None:
    """Return None once the kubelet has reported success."""
    message = await socket.receive()
    if message.type is aiohttp.WSMsgType.BINARY:
        return bytes(message.data)
    if message.type is not aiohttp.WSMsgType.TEXT:
        raise ServiceUnavailable("the connection to the node closed before the end of the copy")
    if message.data:
        raise BackupError(message.data[:_ERROR_LENGTH])
    return None


@contextlib.asynccontextmanager
async def _connected(
    client: ApiClient, path: str, base: str, key: bytes, position: str = ""
) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
    try:
        async with await client.websocket(path, [("base", base), ("position", position)], ()) as socket:
            await socket.send_str(key.hex())
            yield socket
    except aiohttp.WSServerHandshakeError as error:
        raise from_status(f"{path} returned HTTP {error.status}", error.status) from error
    except (aiohttp.ClientError, ConnectionError, TimeoutError) as error:
        raise ServiceUnavailable(f"the connection to the node failed: {why(error)}") from error
