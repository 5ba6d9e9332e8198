"""
Watches over WebSocket, with one frame per event: text for JSON, binary for protobuf.

Browsers use this because each HTTP/1.1 watch would occupy one of their six connections per server.
Source: k8s.io/apiserver, pkg/endpoints/handlers/watch.go (HandleWS).
"""

import asyncio
import struct
from urllib.parse import urlsplit

from aiohttp import web

from cluster.apiserver.proxy.headers import remove_websocket_token
from cluster.apiserver.reads.watch_sinks import events_in
from cluster.apiserver.requests import WEBSOCKET_TOKEN_PREFIX
from cluster.machinery.status_errors import Forbidden

_LOCAL_HOSTS = ("localhost", "127.0.0.1", "::1")
_HTTPS_PORT = 443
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
    offered = [
        protocol.strip()
        for protocol in request.headers.get("Sec-WebSocket-Protocol", "").split(",")
        if protocol.strip()
    ]
    origin = request.headers.get("Origin")
    is_foreign = origin is not None and not _is_trusted_origin(origin, request.headers.get("Host", ""))
    if is_foreign and not _has_own_token(request, offered):
        raise Forbidden(f"the origin {origin!r} may not watch with the browser's credentials; send a bearer token")
    response = web.WebSocketResponse(
        protocols=[protocol for protocol in offered if not protocol.startswith(WEBSOCKET_TOKEN_PREFIX)][:1],
        compress=False,
        heartbeat=_HEARTBEAT,
        timeout=_CLOSE_SECONDS,
        max_msg_size=_CLIENT_MESSAGE_LIMIT,
    )
    headers = request.headers.copy()
    remove_websocket_token(headers)  # aiohttp logs the subprotocols if it supports none of them
    await response.prepare(request.clone(headers=headers) if headers != request.headers else request)
    return response


def _has_own_token(request: web.BaseRequest, protocols: list[str]) -> bool:
    """
    Return whether the request is authenticated by something that a browser does not add for every origin.

    A page cannot set the Authorization header. It can make up a subprotocol, but a client certificate takes precedence.
    """
    if request.headers.get("Authorization", "").lower().startswith("bearer "):
        return True
    has_token = any(protocol.startswith(WEBSOCKET_TOKEN_PREFIX) for protocol in protocols)
    return has_token and not request.get_extra_info("peercert")


def _is_trusted_origin(origin: str, host: str) -> bool:
    """
    Return whether the origin is this server or the client's machine.

    `kubectl proxy` serves pages from localhost, and non-browser clients must also send an origin: Go clients use
    http://localhost.
    """
    try:
        page, server = urlsplit(origin), urlsplit(f"//{host}")
        # Java's Netty writes the default port in only one of the two headers.
        is_same = (page.hostname, page.port or _HTTPS_PORT) == (server.hostname, server.port or _HTTPS_PORT)
    except ValueError:
        return False
    is_plain_http = page.scheme == "http" and page.port is None
    return (is_same and page.hostname is not None and not is_plain_http) or page.hostname in _LOCAL_HOSTS


async def read(response: web.WebSocketResponse, gone: asyncio.Event) -> None:
    """Respond to pings and discard messages until the client disconnects."""
    try:
        async for _ in response:
            pass
    finally:
        gone.set()


def reframed(chunks: bytes, *, binary: bool = False) -> bytes:
    """Convert complete HTTP chunks to unmasked (server-to-client) WebSocket frames."""
    frames: list[bytes] = []
    opcode, skipped = (_BINARY_FRAME, _LENGTH_PREFIX) if binary else (_TEXT_FRAME, 0)
    for event in events_in(chunks):
        frames += (_head(opcode, len(event) - skipped), event[skipped:])
    return b"".join(frames)


def _head(opcode: int, size: int) -> bytes:
    if size < 126:
        return struct.pack("!BB", opcode, size)
    if size < 1 << 16:
        return struct.pack("!BBH", opcode, 126, size)
    return struct.pack("!BBQ", opcode, 127, size)
