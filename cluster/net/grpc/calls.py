"""
The state of one gRPC call: the response received so far and its waiter. No I/O.

The connection calls `received`, `arrived` and `ended`.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from urllib.parse import unquote

from cluster.net.grpc.errors import CODES, GrpcError
from cluster.net.grpc.headers import Headers

_PREFIX_SIZE = 5


def framed(message: bytes) -> bytes:
    """Add gRPC's message prefix: the uncompressed flag and the length."""
    return b"\0" + len(message).to_bytes(4, "big") + message


class MessageReader:
    """Splits a stream's data into messages of at most `max_size` bytes."""

    __slots__ = ("_max_size", "_need", "_parts", "_size")

    def __init__(self, max_size: int) -> None:
        self._max_size = max_size
        self._parts: list[bytes] = []
        self._size = 0
        self._need = _PREFIX_SIZE

    @property
    def unfinished(self) -> bool:
        return self._size > 0

    def feed(self, data: bytes) -> list[bytes]:
        """Add data and return the completed messages. Raises GrpcError for a compressed or oversized one."""
        size = len(data)
        if not self._size and size >= _PREFIX_SIZE and self._length(data) == size:
            return [data[_PREFIX_SIZE:]]
        self._parts.append(data)
        self._size += size
        if self._size < self._need:
            return []
        data = b"".join(self._parts)
        messages, at = [], 0
        while len(data) - at >= _PREFIX_SIZE:
            need = self._length(data[at : at + _PREFIX_SIZE])
            if len(data) - at < need:
                self._need = need
                break
            messages.append(data[at + _PREFIX_SIZE : at + need])
            at += need
        else:
            self._need = _PREFIX_SIZE
        rest = data[at:]
        self._parts = [rest] if rest else []
        self._size = len(rest)
        return messages

    def _length(self, data: bytes) -> int:
        """Return the message's length, including its prefix."""
        if data[0]:
            raise GrpcError("INTERNAL", "received a compressed message, but compression is not enabled")
        size = int.from_bytes(data[1:_PREFIX_SIZE], "big")
        if size > self._max_size:
            raise GrpcError("RESOURCE_EXHAUSTED", f"received a message of {size} bytes; the limit is {self._max_size}")
        return size + _PREFIX_SIZE


class Call:
    """State of one stream. `deadline` is loop time, 0 for none."""

    __slots__ = (
        "_max_size",
        "_reader",
        "block",
        "deadline",
        "ends",
        "id",
        "receive_window",
        "sent",
        "started",
        "unacknowledged",
        "unsent",
        "window",
    )

    def __init__(self, block: bytes, message: bytes, deadline: float, max_size: int, *, ends: bool) -> None:
        self.block = block
        """The header block that opens it."""
        self.unsent: bytes | memoryview = framed(message)
        self.ends = ends
        """Whether `unsent` is the end of the request."""
        self.deadline = deadline
        self.id = 0
        """The stream ID; 0 until the stream is opened."""
        self.sent = False
        """Whether the complete request has been sent, so that the peer may have processed it."""
        self.started = False
        """Whether the response headers have been received."""
        self.window = 0
        """The send window: bytes that this side may still send."""
        self.receive_window = 0
        """The receive window: bytes that the peer may still send."""
        self.unacknowledged = 0
        """Bytes consumed but not yet returned to the peer in a WINDOW_UPDATE."""
        self._max_size = max_size
        self._reader: MessageReader | None = None

    @property
    def unfinished(self) -> bool:
        """Whether the data received so far ends inside a message."""
        return self._reader is not None and self._reader.unfinished

    def received(self, data: bytes) -> int:
        """Consume response data and return the bytes to add back to the receive window. Raises GrpcError."""
        size = len(data)
        if self._reader is None:
            below = size - _PREFIX_SIZE
            if 0 <= below <= self._max_size and data[:_PREFIX_SIZE] == b"\0" + below.to_bytes(4, "big"):
                self.arrived(data[_PREFIX_SIZE:])  # the common case: one complete message per frame
                return size
            self._reader = MessageReader(self._max_size)
        for message in self._reader.feed(data):
            self.arrived(message)
        return size

    def arrived(self, message: bytes) -> None:
        raise NotImplementedError

    def ended(self, fault: GrpcError | None) -> None:
        """Complete the call, with an error or None."""
        raise NotImplementedError


class UnaryCall(Call):
    """A call with one request message and one response message."""

    __slots__ = ("answer", "message")

    def __init__(
        self, block: bytes, message: bytes, deadline: float, max_size: int, loop: asyncio.AbstractEventLoop
    ) -> None:
        super().__init__(block, message, deadline, max_size, ends=True)
        self.answer: asyncio.Future[bytes] = loop.create_future()
        self.message: bytes | None = None

    def arrived(self, message: bytes) -> None:
        if self.message is not None:
            raise GrpcError("INTERNAL", "received a second response message for a unary call")
        self.message = message

    def ended(self, fault: GrpcError | None) -> None:
        if self.answer.done():
            return
        if fault is None and self.message is None:
            fault = GrpcError("INTERNAL", "the call succeeded without a response message")
        if fault is not None:
            self.answer.set_exception(fault)
        elif self.message is not None:
            self.answer.set_result(self.message)


BACKLOG = 4 << 20
"""Bytes of unread messages per stream at which flow control blocks the peer."""


class StreamCall(Call):
    """A bidirectional stream. Iterate over it to receive messages."""

    __slots__ = ("_backlog", "_fault", "_messages", "_over", "_waiter", "_withheld", "cancel", "return_window", "send")

    def __init__(self, block: bytes, message: bytes, max_size: int, *, ends: bool) -> None:
        super().__init__(block, message, 0.0, max_size, ends=ends)
        self._messages: deque[bytes] = deque()
        self._backlog = 0
        self._withheld = 0
        self._fault: GrpcError | None = None
        self._over = False
        self._waiter: asyncio.Future[None] | None = None
        self.send: Callable[[bytes], None] = _raise_not_opened
        """Sends another message. After the stream has ended, the message is dropped."""
        self.cancel: Callable[[], None] = _raise_not_opened
        self.return_window: Callable[[int], None] = _raise_not_opened

    def received(self, data: bytes) -> int:
        super().received(data)
        if self._backlog < BACKLOG:
            return len(data)
        self._withheld += len(data)
        return 0

    def arrived(self, message: bytes) -> None:
        self._messages.append(message)
        self._backlog += len(message)
        self._wake()

    def ended(self, fault: GrpcError | None) -> None:
        self._over, self._fault = True, fault
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def __aiter__(self) -> "StreamCall":
        return self

    async def __anext__(self) -> bytes:
        """Return the next message. Raises GrpcError if the stream failed."""
        while not self._messages:
            if self._over:
                if self._fault is not None:
                    raise self._fault
                raise StopAsyncIteration
            self._waiter = asyncio.get_running_loop().create_future()
            await self._waiter
        message = self._messages.popleft()
        self._backlog -= len(message)
        if self._withheld and self._backlog < BACKLOG:
            withheld, self._withheld = self._withheld, 0
            if not self._over:
                self.return_window(withheld)
        return message


def _raise_not_opened(*_: object) -> None:
    raise RuntimeError("the stream was not opened by a connection")


def trailer_error(headers: Headers) -> GrpcError | None:
    """Return the error that the trailers report, or None. Source: grpc, doc/PROTOCOL-HTTP2.md."""
    status = headers.get("grpc-status", "")
    if status == "0":
        return None
    if not status:
        # A server that is shutting down omits the status.
        return GrpcError("UNAVAILABLE", "the response ended without a grpc-status")
    known = status.isascii() and status.isdigit() and len(status) <= 2 and int(status) < len(CODES)
    return GrpcError(CODES[int(status)] if known else "UNKNOWN", unquote(headers.get("grpc-message", "")))


# Status codes for HTTP errors from proxies and overloaded servers. Source: grpc, doc/http-grpc-status-mapping.md.
_HTTP_STATUS = {
    "400": "INTERNAL", "401": "UNAUTHENTICATED", "403": "PERMISSION_DENIED", "404": "UNIMPLEMENTED",
    "429": "UNAVAILABLE", "502": "UNAVAILABLE", "503": "UNAVAILABLE", "504": "UNAVAILABLE",
}  # fmt: skip


def not_grpc(headers: Headers) -> GrpcError | None:
    """Return an error if the response headers are not those of a gRPC server."""
    status, kind = headers.get(":status", ""), headers.get("content-type", "")
    if status == "200" and kind.startswith("application/grpc"):
        return None
    code = "UNKNOWN" if status == "200" else _HTTP_STATUS.get(status, "UNKNOWN")
    return GrpcError(code, f"not a gRPC server: it responded with HTTP status {status!r}, content type {kind!r}")
