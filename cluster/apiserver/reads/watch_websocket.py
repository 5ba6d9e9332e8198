"""
Watches over WebSocket, with one frame per event: text for JSON, binary for protobuf.

Browsers use this because each HTTP/1.1 watch would occupy one of their six connections per server.
Source: k8s.io/apiserver, pkg/endpoints/handlers/watch.go (HandleWS).
"""

import asyncio
import struct
from urllib.parse import urlsplit

from aiohttp import web

from cluster.apiserver.authentication.authenticator import WEBSOCKET_TOKEN_PREFIX
from cluster.apiserver.proxy.headers import remove_websocket_token
from cluster.machinery.status_errors import Forbidden

_LOCAL_HOSTS = ("localhost", "127.0.0.1", "::1")
_TEXT_FRAME, _BINARY_FRAME = 0x81, 0x82  # the final fragment of a message
_LENGTH_PREFIX = 4
"""Bytes before each protobuf event in an HTTP stream. A WebSocket frame has its own length."""
_CLIENT_MESSAGE_LIMIT = 64 << 10
"""Bytes. Clients are not expected to send messages."""
_HEARTBEAT = 30.0
_CLOSE_SECONDS = 2.0


def is_requested(request: web.BaseRequest) -> bool:
    return request.headers.get("Upgrade", "").lower() == "websocket"


async def accept(request: web.BaseRequest) -> web.WebSocketResponse:
    """Complete the handshake. Raises Forbidden for a cross-origin request that relies on the browser's credentials."""
    offered = [one.strip() for one in request.headers.get("Sec-WebSocket-Protocol", "").split(",") if one.strip()]
    with_token = any(one.startswith(WEBSOCKET_TOKEN_PREFIX) for one in offered)
    origin = request.headers.get("Origin")
    if origin is not None and not with_token and not _is_trusted_origin(origin, request.headers.get("Host", "")):
        # Browsers send client certificates for any origin, but only a page that has the token can send it.
        raise Forbidden(f"the origin {origin!r} may not watch with the browser's credentials; send a bearer token")
    response = web.WebSocketResponse(
        protocols=[one for one in offered if not one.startswith(WEBSOCKET_TOKEN_PREFIX)][:1],
        compress=False,
        heartbeat=_HEARTBEAT,
        timeout=_CLOSE_SECONDS,
        max_msg_size=_CLIENT_MESSAGE_LIMIT,
    )
    headers = request.headers.copy()
    remove_websocket_token(headers)  # aiohttp logs the subprotocols if it supports none of them
    await response.prepare(request.clone(headers=headers) if with_token else request)
    return response


def _is_trusted_origin(origin: str, host: str) -> bool:
    """
    Return whether the origin is this server or the client's machine.

    `kubectl proxy` serves pages from localhost, and non-browser clients must also send an origin: Go clients use
    http://localhost.
    """
    page = urlsplit(origin)
    return page.netloc == host or page.hostname in _LOCAL_HOSTS


async def read(response: web.WebSocketResponse, gone: asyncio.Event) -> None:
    """Respond to pings and discard messages until the client disconnects."""
    try:
        async for _ in response:
            pass
    finally:
        gone.set()


class Frames:
    """An event sink that converts HTTP chunks to WebSocket frames."""

    def __init__(self, transport: asyncio.Transport, *, binary: bool = False) -> None:
        self._transport = transport
        self._binary = binary

    def write(self, data: bytes) -> None:
        self._transport.write(reframed(data, binary=self._binary))

    def is_closing(self) -> bool:
        return self._transport.is_closing()

    def get_write_buffer_size(self) -> int:
        return self._transport.get_write_buffer_size()

    def abort(self) -> None:
        self._transport.abort()


def reframed(chunks: bytes, *, binary: bool = False) -> bytes:
    """Convert complete HTTP chunks to unmasked (server-to-client) WebSocket frames."""
    frames: list[bytes] = []
    opcode, skipped = (_BINARY_FRAME, _LENGTH_PREFIX) if binary else (_TEXT_FRAME, 0)
    at = 0
    while at < len(chunks):
        end = chunks.index(b"\r\n", at)
        size = int(chunks[at:end], 16)
        at = end + 2 + size + 2
        frames += (_head(opcode, size - skipped), chunks[end + 2 + skipped : end + 2 + size])
    return b"".join(frames)


def _head(opcode: int, size: int) -> bytes:
    if size < 126:
        return struct.pack("!BB", opcode, size)
    if size < 1 << 16:
        return struct.pack("!BBH", opcode, 126, size)
    return struct.pack("!BBQ", opcode, 127, size)
