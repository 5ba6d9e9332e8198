"""
One HTTP/2 client connection.

A protocol violation closes the connection and fails all its calls with a GrpcError that indicates whether the peer may
have processed them. Source: RFC 9113; for keepalive, grpc doc/keepalive.md.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import cast

from cluster.net.grpc import frames
from cluster.net.grpc.calls import Call, not_grpc, trailer_error
from cluster.net.grpc.errors import GrpcError, ProtocolError
from cluster.net.grpc.headers import MAX_BLOCK, HeaderDecoder
from cluster.net.grpc.open_calls import STREAM_WINDOW, OpenCalls
from cluster.net.grpc.outbox import Outbox

log = logging.getLogger(__name__)

CONNECTION_WINDOW = 16 << 20
KEEPALIVE_TIMEOUT = 2.0
"""Seconds to wait for a ping acknowledgement."""
_MAX_EMPTY = 10_000
"""Maximum number of consecutive empty or ignored frames, to stop floods."""

_OPENING = (
    frames.PREFACE
    + frames.settings(
        {
            frames.HEADER_TABLE_SIZE: 0,
            frames.ENABLE_PUSH: 0,
            frames.INITIAL_WINDOW_SIZE: STREAM_WINDOW,
            frames.MAX_HEADER_LIST_SIZE: MAX_BLOCK,
        }
    )
    + frames.window_update(0, CONNECTION_WINDOW - frames.DEFAULT_WINDOW)
)


class Connection(asyncio.Protocol):
    """A channel's connection. It accepts calls from when `settled` is done until `usable` is False."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        name: str,
        on_unusable: Callable[["Connection"], None],
        keepalive: float = 0.0,
    ) -> None:
        """`keepalive` has the same meaning as in Channel."""
        self._loop = loop
        self._keepalive = keepalive
        self._name = name
        """The target's name, for error messages."""
        self._on_unusable = on_unusable
        self.settled: asyncio.Future[None] = loop.create_future()
        """Done when the peer's first SETTINGS frame arrives. Raises GrpcError if it never does."""
        self.closed: asyncio.Future[None] = loop.create_future()
        self.usable = True
        """Whether the connection accepts new calls."""
        self._transport: asyncio.Transport | None = None
        self._outbox = Outbox(loop)
        self._calls = OpenCalls(name, self._outbox, self._on_end)
        self.cancel = self._calls.cancel
        self._reader = frames.FrameReader()
        self._headers = HeaderDecoder()
        self._receive_window = CONNECTION_WINDOW
        self._block: tuple[int, int, bytearray] | None = None
        """An incomplete header block: stream, flags and the bytes so far."""
        self._useless = 0
        self._timer: asyncio.Handle | None = None
        self._timer_due = 0.0  # uvloop returns a handle without `when` for a time that has just passed
        self._received_at = 0.0
        self._pinged = 0.0
        """When the unacknowledged ping was sent; 0 if there is none."""

    def start(self, call: Call) -> None:
        """Start a call or queue it. Its result is delivered through `call.ended`."""
        if not self.usable:
            call.ended(GrpcError("UNAVAILABLE", f"the connection to {self._name} is closing", processed=False))
            return
        if self._keepalive and not len(self._calls):
            self._received_at = self._loop.time()  # the connection may have been idle; count from now
            self._schedule_timer(self._received_at + self._keepalive)
        self._calls.start(call)
        if call.deadline:
            self._schedule_timer(call.deadline)
        if self._calls.exhausted:
            self._retire()

    def _on_end(self) -> None:
        if not self.usable and not len(self._calls):
            self._close()

    # Closing.

    def retire(self) -> None:
        """Stop accepting calls, and close once the running ones have finished."""
        self._retire()
        self._on_end()

    def _retire(self) -> None:
        if self.usable:
            self.usable = False
            self._on_unusable(self)
            self._calls.accept_no_more()

    def close(self, message: str) -> None:
        """Close the connection and fail all its calls."""
        self._fail_all_calls(message)
        self._close()

    def abort(self) -> None:
        """Close the transport immediately, even if the peer is not reading."""
        if self._transport is not None:
            self._transport.abort()

    def _close(self) -> None:
        transport = self._transport
        if transport is not None and not transport.is_closing():
            self._outbox.send(frames.go_away(frames.NO_ERROR, ""))
            self._outbox.flush()
            transport.close()

    def _fail(self, error_code: int, message: str) -> None:
        """Abort the connection after a protocol violation or a keepalive timeout."""
        log.debug("ending the connection to %s: %s", self._name, message)
        transport, self._transport = self._transport, None
        self._outbox.connect(None)
        if transport is not None:
            transport.write(frames.go_away(error_code, message))
            # close() would wait for the write buffer to drain, and this peer may never read.
            transport.abort()
        self._fail_all_calls(f"the connection to {self._name} ended: {message}")

    def _fail_all_calls(self, message: str) -> None:
        self._retire()
        self._calls.finish_all(GrpcError("UNAVAILABLE", message))
        if not self.settled.done():
            self.settled.set_exception(GrpcError("UNAVAILABLE", message, processed=False))
            self.settled.exception()  # mark as retrieved, in case there is no waiter
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    # The socket.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._outbox.connect(self._transport)
        self._received_at = self._loop.time()
        self._transport.write(_OPENING)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        self._outbox.connect(None)
        self._fail_all_calls(f"the connection to {self._name} was lost: {exc or 'the peer closed it'}")
        if not self.closed.done():
            self.closed.set_result(None)

    def pause_writing(self) -> None:
        self._outbox.pause()

    def resume_writing(self) -> None:
        self._outbox.resume()

    def data_received(self, data: bytes) -> None:
        self._received_at, self._pinged = self._loop.time(), 0.0
        try:
            for kind, flags, stream, payload in self._reader.feed(data):
                self._on_frame(kind, flags, stream, payload)
                if self._transport is None:
                    return
        except ProtocolError as error:
            self._fail(error.error_code, str(error))

    # Timers.

    def _schedule_timer(self, when: float) -> None:
        timer = self._timer
        if timer is None or self._timer_due > when:
            if timer is not None:
                timer.cancel()
            self._timer, self._timer_due = self._loop.call_at(when, self._tick), when

    def _tick(self) -> None:
        """Fail calls whose deadline has passed, and ping an idle peer."""
        self._timer = None
        now = self._loop.time()
        due = []
        for call in self._calls:
            if 0.0 < call.deadline <= now:
                error = GrpcError("DEADLINE_EXCEEDED", "no response before the deadline", processed=call.sent)
                self._calls.finish(call, error, frames.CANCEL)
            elif call.deadline:
                due.append(call.deadline)
        if self._keepalive and len(self._calls) and self._transport is not None:
            if self._pinged and now >= self._pinged + KEEPALIVE_TIMEOUT:
                self._fail(frames.NO_ERROR, f"no ping acknowledgement within {KEEPALIVE_TIMEOUT:g} s")
                return
            if not self._pinged and now >= self._received_at + self._keepalive:
                self._pinged = now
                self._outbox.send(frames.frame(frames.PING, 0, 0, b"hanse-up"))
            due.append(self._pinged + KEEPALIVE_TIMEOUT if self._pinged else self._received_at + self._keepalive)
        if due and self._transport is not None:
            self._schedule_timer(min(due))

    # Incoming frames.

    def _on_frame(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        if self._block is not None and (kind != frames.CONTINUATION or stream != self._block[0]):
            raise ProtocolError(frames.PROTOCOL_ERROR, "received another frame inside a header block")
        if not self.settled.done():
            if kind != frames.SETTINGS or flags & frames.ACK:
                raise ProtocolError(frames.PROTOCOL_ERROR, f"the first frame has type {kind}, not SETTINGS")
            self.settled.set_result(None)
        if kind == frames.DATA:
            self._on_data(flags, stream, payload)
        elif kind == frames.HEADERS:
            self._on_header_block(stream, flags, frames.content(kind, flags, payload))
        elif kind == frames.WINDOW_UPDATE:
            self._calls.grow_window(stream, frames.number(payload) & frames.MAX_WINDOW)
        elif kind == frames.CONTINUATION:
            if self._block is None:
                raise ProtocolError(frames.PROTOCOL_ERROR, "received a CONTINUATION without a header block")
            self._on_header_block(stream, self._block[1] | flags & frames.END_HEADERS, payload)
        elif kind == frames.SETTINGS:
            self._on_settings(flags, stream, payload)
        elif kind == frames.PING:
            self._on_ping(flags, stream, payload)
        elif kind == frames.RST_STREAM:
            self._on_reset(stream, frames.number(payload))
        elif kind == frames.GOAWAY:
            self._on_goaway(stream, payload)
        elif kind == frames.PUSH_PROMISE:
            raise ProtocolError(frames.PROTOCOL_ERROR, "received a PUSH_PROMISE although push is disabled")
        else:
            self._count_useless()  # PRIORITY is irrelevant to clients; unknown types must be ignored

    def _count_useless(self) -> None:
        self._useless += 1
        if self._useless > _MAX_EMPTY:
            raise ProtocolError(frames.ENHANCE_YOUR_CALM, f"received {_MAX_EMPTY} empty or ignored frames")

    def _on_data(self, flags: int, stream: int, payload: bytes) -> None:
        size = len(payload)
        self._receive_window -= size
        if self._receive_window < 0:
            raise ProtocolError(frames.FLOW_CONTROL_ERROR, "received more data than the connection window allows")
        if self._receive_window < CONNECTION_WINDOW // 2:
            self._outbox.send(frames.window_update(0, CONNECTION_WINDOW - self._receive_window))
            self._receive_window = CONNECTION_WINDOW
        call = self._calls.get(stream)
        if call is None:
            return  # in flight when the call was cancelled
        if flags & frames.PADDED:
            payload = frames.content(frames.DATA, flags, payload)
        if payload:
            self._useless = 0
        else:
            self._count_useless()
        call.receive_window -= size
        if call.receive_window < 0:
            raise ProtocolError(
                frames.FLOW_CONTROL_ERROR, f"received more data on stream {stream} than its window allows"
            )
        if not call.started:
            raise ProtocolError(frames.PROTOCOL_ERROR, f"received data on stream {stream} before its headers")
        try:
            taken = call.received(payload) + size - len(payload)
        except GrpcError as error:
            self._calls.finish(call, error, frames.CANCEL)
            return
        if flags & frames.END_STREAM:
            self._calls.finish_by_peer(call, trailer_error({}))
        else:
            self._calls.return_window(call, taken)

    def _on_header_block(self, stream: int, flags: int, part: bytes) -> None:
        if self._block is None and flags & frames.END_HEADERS:
            self._on_headers(stream, flags, part)
            return
        block = self._block[2] if self._block is not None else bytearray()
        block += part
        if len(block) > MAX_BLOCK or not part:
            raise ProtocolError(frames.ENHANCE_YOUR_CALM, "a header block is too long or does not end")
        self._block = (stream, flags, block) if not flags & frames.END_HEADERS else None
        if flags & frames.END_HEADERS:
            self._on_headers(stream, flags, bytes(block))

    def _on_headers(self, stream: int, flags: int, block: bytes) -> None:
        headers = self._headers.decode(block)
        call = self._calls.get(stream)
        if call is None:
            return
        ends = bool(flags & frames.END_STREAM)
        if not call.started:
            if not ends and headers.get(":status", "").startswith("1"):
                self._count_useless()
                return
            error = not_grpc(headers)
            if error is not None:
                self._calls.finish(call, error, frames.CANCEL)
                return
            call.started = True
        elif not ends:
            raise ProtocolError(frames.PROTOCOL_ERROR, f"received headers twice on stream {stream}")
        if ends:
            fault = trailer_error(headers)
            if fault is None and call.unfinished:
                fault = GrpcError("INTERNAL", "the response ended inside a message")
            self._calls.finish_by_peer(call, fault)

    def _on_settings(self, flags: int, stream: int, payload: bytes) -> None:
        if stream != 0:
            raise ProtocolError(frames.PROTOCOL_ERROR, f"received SETTINGS on stream {stream}")
        if flags & frames.ACK:
            if payload:
                raise ProtocolError(frames.FRAME_SIZE_ERROR, "a SETTINGS acknowledgement has a payload")
            return
        self._calls.apply(frames.read_settings(payload))
        self._outbox.answer(frames.frame(frames.SETTINGS, frames.ACK, 0))

    def _on_ping(self, flags: int, stream: int, payload: bytes) -> None:
        if stream != 0 or len(payload) != 8:
            raise ProtocolError(frames.PROTOCOL_ERROR, f"received a ping of {len(payload)} bytes on stream {stream}")
        if not flags & frames.ACK:
            self._outbox.answer(frames.frame(frames.PING, frames.ACK, 0, payload))

    def _on_reset(self, stream: int, error_code: int) -> None:
        call = self._calls.get(stream)
        if call is None:
            return
        if error_code == frames.REFUSED_STREAM:
            error = GrpcError("UNAVAILABLE", "the server refused the stream", processed=False)
        else:
            error = GrpcError("UNAVAILABLE", f"the server ended the stream with error {error_code}")
        self._calls.finish(call, error)

    def _on_goaway(self, stream: int, payload: bytes) -> None:
        if stream != 0 or len(payload) < 8:
            raise ProtocolError(frames.PROTOCOL_ERROR, f"received a GOAWAY of {len(payload)} bytes on stream {stream}")
        last = int.from_bytes(payload[:4], "big") & frames.MAX_STREAM_ID
        self._retire()
        self._calls.refuse_after(last, f"{self._name} accepts no more calls on this connection")
        self._on_end()
