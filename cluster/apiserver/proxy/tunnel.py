"""
Tunnels upgraded connections (WebSocket, SPDY) by copying bytes in both directions.

The stream is not interpreted. If the backend rejects the upgrade, its response is relayed unchanged.
"""

import asyncio
import re
import ssl
from typing import Protocol

from aiohttp import web
from aiohttp.abc import AbstractStreamWriter
from multidict import CIMultiDict

from cluster.apiserver import responses
from cluster.net.dialled import Dial
from cluster.net.proxy_connections import connect_through
from cluster.net.streams import close_soon

_CHUNK = 64 << 10
_HEAD_LIMIT = 64 << 10
_UNSENT_LIMIT = 256 << 10
"""The number of bytes buffered for the backend before reading from the client is paused."""
_STATUS_LINE = re.compile(rb"HTTP/1\.[01] (\d{3})[^\r\n]*\r\n")
_LENGTH = re.compile(rb"\r\ncontent-length:[ \t]*(\d+)[ \t]*\r\n", re.IGNORECASE)
_CONNECTION = re.compile(rb"\r\nconnection:[^\r\n]*", re.IGNORECASE)


class Endpoint(Protocol):
    """The destination of a tunnel, such as a `forwarding.Target`."""

    @property
    def host(self) -> str: ...

    @property
    def port(self) -> int: ...

    @property
    def path(self) -> str: ...

    @property
    def tls(self) -> ssl.SSLContext | None: ...

    @property
    def server_name(self) -> str: ...

    @property
    def dial(self) -> Dial | None: ...

    @property
    def proxy(self) -> str: ...


async def tunnel(
    request: web.BaseRequest, target: Endpoint, headers: CIMultiDict[str], connect_seconds: float, redirect_text: str
) -> web.StreamResponse:
    """
    Forward the upgrade request, relay the response, then copy bytes until either side closes.

    Returns a response only to reject a redirect, if `redirect_text` is set. Otherwise the connection is consumed and
    CancelledError is raised. Raises OSError or TimeoutError if the backend is unreachable.
    """
    async with asyncio.timeout(connect_seconds):
        reader, writer = await _open_connection(target)
    try:
        writer.write(_request_head(request, target, headers))
        head = await _response_head(reader)
        status = _STATUS_LINE.match(head)
        if status is None:
            raise ConnectionError("malformed HTTP response")
        code = int(status[1])
        if redirect_text and 300 <= code <= 399 and b"\r\nlocation:" in head.lower():
            return responses.text(redirect_text, 502)
        transport = request.transport
        if transport is None:
            raise ConnectionResetError("the client disconnected before the upgrade")
        from cluster.apiserver.audit.trail import trail_of  # imported lazily to keep startup fast

        if (trail := trail_of(request)) is not None:
            await trail.response_started(code)
        if code != 101:
            await _relay_rejection(transport, request.writer, reader, head)
        else:
            await _copy_streams(transport, reader, writer, head)
    finally:
        close_soon(writer)
    raise asyncio.CancelledError


async def _open_connection(target: Endpoint) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    if target.dial is not None:
        return await asyncio.open_connection(sock=await target.dial(), limit=_HEAD_LIMIT)
    if target.proxy:
        reader, writer = await connect_through(target.proxy, target.host, target.port)
        if target.tls is not None:
            await writer.start_tls(target.tls, server_hostname=target.server_name or target.host)
        return reader, writer
    return await asyncio.open_connection(
        target.host,
        target.port,
        ssl=target.tls,
        server_hostname=(target.server_name or target.host) if target.tls else None,
        limit=_HEAD_LIMIT,
    )


def _request_head(request: web.BaseRequest, target: Endpoint, headers: CIMultiDict[str]) -> bytes:
    lines = [f"{request.method} {target.path} HTTP/1.1"]
    lines += [f"{name}: {value}" for name, value in headers.items() if name.lower() != "content-length"]
    if "Content-Length" in request.headers:
        lines.append("Content-Length: 0")
    return ("\r\n".join(lines) + "\r\n\r\n").encode("utf-8", "surrogateescape")


async def _response_head(reader: asyncio.StreamReader) -> bytes:
    try:
        return await reader.readuntil(b"\r\n\r\n")
    except asyncio.LimitOverrunError:
        raise ConnectionError("the response headers are too large") from None
    except asyncio.IncompleteReadError:
        raise ConnectionError("EOF") from None


async def _copy_streams(
    transport: asyncio.Transport, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, head: bytes
) -> None:
    protocol = _ClientSide(transport, writer)
    # The connection no longer carries HTTP, so bypass aiohttp.
    transport.set_protocol(protocol)
    resume_task = asyncio.create_task(protocol.resume_when_drained(), name="tunnel-relief")
    try:
        transport.write(head)
        while chunk := await reader.read(_CHUNK):
            if transport.is_closing():
                break
            transport.write(chunk)
            await protocol.drained()
    except ConnectionError:
        pass  # the backend closed the connection
    finally:
        resume_task.cancel()
        transport.close()


async def _relay_rejection(
    transport: asyncio.Transport, client: AbstractStreamWriter, reader: asyncio.StreamReader, head: bytes
) -> None:
    """Relay a rejected upgrade with its body, then close the connection, because its framing is unknown."""
    length = _LENGTH.search(head)
    plain = _CONNECTION.sub(b"", head)
    transport.write(plain[:-2] + b"Connection: close\r\n\r\n")
    left = int(length[1]) if length else None
    tail = b""
    while left is None or left > 0:
        chunk = await reader.read(_CHUNK if left is None else min(_CHUNK, left))
        if not chunk or transport.is_closing():
            break
        transport.write(chunk)
        await client.drain()
        if left is not None:
            left -= len(chunk)
        elif (tail := (tail + chunk)[-7:]).endswith(b"\r\n0\r\n\r\n") or tail == b"0\r\n\r\n":
            break
    transport.close()


class _ClientSide(asyncio.Protocol):
    """Copies data from the client to the backend, with backpressure in both directions."""

    def __init__(self, transport: asyncio.Transport, writer: asyncio.StreamWriter) -> None:
        self._transport = transport
        self._before = transport.get_protocol()
        self._writer = writer
        self._full = asyncio.Event()
        self._may_write = asyncio.Event()
        self._may_write.set()

    def data_received(self, data: bytes) -> None:
        self._writer.write(data)
        if self._writer.transport.get_write_buffer_size() > _UNSENT_LIMIT and not self._full.is_set():
            self._transport.pause_reading()
            self._full.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self._may_write.set()
        close_soon(self._writer)
        # Notify aiohttp, which tracks its connections and would otherwise wait for this one forever.
        self._before.connection_lost(exc)

    def pause_writing(self) -> None:
        self._may_write.clear()

    def resume_writing(self) -> None:
        self._may_write.set()

    async def drained(self) -> None:
        await self._may_write.wait()

    async def resume_when_drained(self) -> None:
        """Resume reading from the client whenever the backend's buffer has drained."""
        try:
            while True:
                await self._full.wait()
                await self._writer.drain()
                self._full.clear()
                if not self._transport.is_closing():
                    self._transport.resume_reading()
        except ConnectionError:
            self._transport.close()
