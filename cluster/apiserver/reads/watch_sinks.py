"""The destinations of watch events. Events are encoded as HTTP chunks, and converted for other framings."""

import asyncio
from collections.abc import Callable, Iterator
from typing import Protocol


class EventSink(Protocol):
    """The destination of events: the connection, or an adapter that reframes them."""

    def write(self, data: bytes) -> None: ...

    def is_closing(self) -> bool: ...

    def get_write_buffer_size(self) -> int: ...

    def abort(self) -> None: ...


class ReframingSink:
    """An event sink that passes complete HTTP chunks through `reframe`."""

    def __init__(self, transport: asyncio.Transport, reframe: Callable[[bytes], bytes]) -> None:
        self._transport = transport
        self._reframe = reframe

    def write(self, data: bytes) -> None:
        self._transport.write(self._reframe(data))

    def is_closing(self) -> bool:
        return self._transport.is_closing()

    def get_write_buffer_size(self) -> int:
        return self._transport.get_write_buffer_size()

    def abort(self) -> None:
        self._transport.abort()


def events_in(chunks: bytes) -> Iterator[bytes]:
    """Yield the content of each of these complete HTTP chunks."""
    at = 0
    while at < len(chunks):
        start = chunks.index(b"\r\n", at) + 2
        end = start + int(chunks[at : start - 2], 16)
        yield chunks[start:end]
        at = end + 2


def unframed(chunks: bytes) -> bytes:
    """Return the events for HTTP/1.0, which has no chunks: the response ends with the connection."""
    return b"".join(events_in(chunks))
