"""
A minimal gRPC server for unary calls with small requests on a Unix socket, for the kubelet's plugins and agents.

Source: RFC 9113; grpc, doc/PROTOCOL-HTTP2.md.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import cast
from urllib.parse import quote

from cluster.net.grpc import frames
from cluster.net.grpc.calls import MessageReader, framed
from cluster.net.grpc.errors import CODES, GrpcError, ProtocolError
from cluster.net.grpc.headers import MAX_BLOCK, decode, response_block

log = logging.getLogger(__name__)

Handler = Callable[[bytes], Awaitable[bytes]]
"""Handles one unary call. Raises GrpcError to return an error status."""

MAX_MESSAGE = 32_768
"""Smaller than the initial stream window, so that no stream needs a window update."""

MAX_CALLS = 1000
"""The most open calls of one connection."""

_SETTLE_SECONDS = 0.01
"""Seconds to let the event loop finish pending callbacks."""

_OPENING = frames.settings({frames.HEADER_TABLE_SIZE: 0})
_RESPONSE_HEADERS = response_block((("content-type", "application/grpc"),), begins=True)


@dataclass(slots=True)
class _Stream:
    block: bytes = b""
    path: str = ""
    reader: MessageReader = field(default_factory=lambda: MessageReader(MAX_MESSAGE))
    message: bytes | None = None
    credit: int = 0
    """Window updates received, less the bytes sent. The stream's window is this plus the initial window."""
    unsent: memoryview | None = None
    """The rest of the response, once its headers are sent."""


class ServerConnection(asyncio.Protocol):
    def __init__(self, handlers: Mapping[str, Handler], connections: "set[ServerConnection]") -> None:
        """The connection adds itself to `connections` while it is open."""
        self._handlers, self._connections = handlers, connections
        self._transport: asyncio.Transport | None = None
        self._greeting = b""
        self._reader = frames.FrameReader()
        self._streams: dict[int, _Stream] = {}
        self._window = self._initial_window = frames.DEFAULT_WINDOW
        self._responding: set[asyncio.Task[None]] = set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._transport.write(_OPENING)
        self._connections.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._connections.discard(self)
        for task in self._responding:
            task.cancel()

    def data_received(self, data: bytes) -> None:
        missing = len(frames.PREFACE) - len(self._greeting)
        if missing:
            self._greeting += data[:missing]
            data = data[missing:]
        try:
            if not frames.PREFACE.startswith(self._greeting):
                raise ProtocolError(frames.PROTOCOL_ERROR, "this is not HTTP/2")
            for kind, flags, stream, payload in self._reader.feed(data):
                self._on_frame(kind, flags, stream, payload)
                if max(len(self._streams), len(self._responding)) > MAX_CALLS:
                    raise ProtocolError(frames.ENHANCE_YOUR_CALM, f"it has more than {MAX_CALLS} open calls")
        except ProtocolError as error:
            log.warning("a client violated the protocol: %s", error)
            self._write(frames.go_away(error.error_code, str(error)))
            self.abort()

    def pause_writing(self) -> None:
        """A client that does not read its responses can send no more requests."""
        if self._transport is not None:
            self._transport.pause_reading()

    def resume_writing(self) -> None:
        if self._transport is not None:
            self._transport.resume_reading()

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def _write(self, data: bytes) -> None:
        if self._transport is not None:
            self._transport.write(data)

    def _on_frame(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        match kind:
            case frames.HEADERS:
                self._streams[stream] = _Stream(frames.content(kind, flags, payload))
                self._on_headers(flags, stream)
            case frames.CONTINUATION if stream in self._streams:
                self._streams[stream].block += payload
                self._on_headers(flags, stream)
            case frames.DATA:
                if payload:
                    self._write(frames.window_update(0, len(payload)))
                self._on_data(flags, stream, frames.content(kind, flags, payload))
            case frames.SETTINGS if not flags & frames.ACK:
                peer_settings = dict(frames.read_settings(payload))
                self._initial_window = peer_settings.get(frames.INITIAL_WINDOW_SIZE, self._initial_window)
                self._write(frames.frame(frames.SETTINGS, frames.ACK, 0))
                self._send_responses()
            case frames.WINDOW_UPDATE:
                increment = frames.number(payload) & frames.MAX_WINDOW
                if stream == 0:
                    self._window += increment
                elif stream in self._streams:
                    self._streams[stream].credit += increment
                self._send_responses()
            case frames.PING if not flags & frames.ACK:
                self._write(frames.frame(frames.PING, frames.ACK, 0, payload))
            case frames.RST_STREAM:
                self._streams.pop(stream, None)
            case _:
                pass  # priorities and unknown frame types

    def _on_headers(self, flags: int, stream: int) -> None:
        if len(self._streams[stream].block) > MAX_BLOCK:
            raise ProtocolError(frames.ENHANCE_YOUR_CALM, f"its headers exceed {MAX_BLOCK} bytes")
        if flags & frames.END_HEADERS:
            self._streams[stream].path = decode(self._streams[stream].block).get(":path", "")

    def _on_data(self, flags: int, stream: int, data: bytes) -> None:
        call = self._streams.get(stream)
        if call is None:
            return
        try:
            for message in call.reader.feed(data):
                call.message = message
        except GrpcError as error:
            self._refuse(stream, error)
            return
        if flags & frames.END_STREAM:
            task = asyncio.create_task(self._respond(stream, call), name=f"answer {call.path}")
            self._responding.add(task)
            task.add_done_callback(self._responding.discard)

    async def _respond(self, stream: int, call: _Stream) -> None:
        handler = self._handlers.get(call.path)
        try:
            if handler is None:
                raise GrpcError("UNIMPLEMENTED", f"unknown method {call.path}")
            response = await handler(call.message or b"")
        except GrpcError as error:
            self._refuse(stream, error)
            return
        if stream in self._streams:
            self._write(frames.frame(frames.HEADERS, frames.END_HEADERS, stream, _RESPONSE_HEADERS))
            call.unsent = memoryview(framed(response))
            self._send_responses()

    def _send_responses(self) -> None:
        """Send as much of each response as the client's flow control windows allow."""
        for stream, call in list(self._streams.items()):
            while call.unsent:
                room = min(self._window, self._initial_window + call.credit, frames.DEFAULT_FRAME_SIZE)
                if room <= 0:
                    break
                part, call.unsent = call.unsent[:room], call.unsent[room:]
                self._window -= len(part)
                call.credit -= len(part)
                self._write(frames.frame(frames.DATA, 0, stream, bytes(part)))
                if not call.unsent:
                    del self._streams[stream]
                    self._write(self._trailers_frame(stream, response_block((("grpc-status", "0"),))))

    def _refuse(self, stream: int, error: GrpcError) -> None:
        if self._streams.pop(stream, None) is not None:
            rows = (("grpc-status", str(CODES.index(error.code))), ("grpc-message", quote(error.details, safe=" :/")))
            self._write(frames.frame(frames.HEADERS, frames.END_HEADERS, stream, _RESPONSE_HEADERS))
            self._write(self._trailers_frame(stream, response_block(rows)))

    def _trailers_frame(self, stream: int, block: bytes) -> bytes:
        return frames.frame(frames.HEADERS, frames.END_HEADERS | frames.END_STREAM, stream, block)


@contextlib.asynccontextmanager
async def serving_unix(path: Path, handlers: Mapping[str, Handler]) -> AsyncIterator[None]:
    """Serve `handlers`, keyed by /package.Service/Method, replacing any stale socket. Raises OSError."""
    connections: set[ServerConnection] = set()
    loop = asyncio.get_running_loop()
    # Start serving separately: a cancellation during startup would otherwise leave the socket open.
    server = await loop.create_unix_server(
        lambda: ServerConnection(handlers, connections), str(path), start_serving=False
    )
    try:
        await server.start_serving()
        yield
    finally:
        server.close()
        await asyncio.sleep(_SETTLE_SECONDS)  # let newly accepted connections register
        for connection in tuple(connections):
            connection.abort()
        await asyncio.sleep(_SETTLE_SECONDS)
