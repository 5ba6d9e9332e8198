"""
Compresses large responses for clients that accept gzip. Worker threads do it, and zlib releases the interpreter lock.

Source: k8s.io/apiserver, pkg/endpoints/handlers/responsewriters/writers.go.
"""

from collections.abc import AsyncIterable, AsyncIterator, Sequence

from aiohttp import web

from cluster.apiserver.encoding import gzip_stream
from cluster.apiserver.encoding.gzip_stream import Segment
from cluster.apiserver.limits import threads

THRESHOLD = 128 << 10
"""Larger bodies are compressed."""
HEADER_LINES = b"Content-Encoding: gzip\r\nVary: Accept-Encoding\r\n"
_STEP = 1 << 20
"""The bytes that are compressed in one turn, so that a huge response does not delay the others."""
_SMALL = 4096
"""Compressing this many bytes takes less time than passing them to a thread."""


class ReusedBytes(bytes):
    """A part of a body that is cached. It keeps its compressed form too, unless that is larger than `reserve`."""

    segments: Sequence[Segment] | None = None

    @property
    def reserve(self) -> int:
        """The bytes that the cache must count in addition."""
        return len(self) // 4


def accepts_gzip(accept_encoding: str) -> bool:
    """As upstream, gzip counts only without a weight."""
    return "gzip" in accept_encoding and "gzip" in map(str.strip, accept_encoding.split(","))


def compressed_now(parts: Sequence[bytes]) -> tuple[bytes, ...] | None:
    """Return the compressed body in parts, or None if that needs a worker thread."""
    segments: list[Segment] = []
    for part in parts:
        ready = _ready(part)
        if ready is None:
            return None
        segments += ready
    return gzip_stream.stream(segments)


async def compressed(parts: Sequence[bytes], address: str) -> tuple[bytes, ...]:
    """Return the compressed body in parts. Clients at the same address take turns."""
    return gzip_stream.stream([segment for part in parts for segment in await _segments(part, address)])


async def compress(response: web.Response, address: str) -> None:
    """Replace the body of a response with its compressed form."""
    if isinstance(response.body, bytes):
        response.body = b"".join(await compressed((response.body,), address))
        _mark(response)


def compress_stream(response: web.Response, parts: AsyncIterable[bytes], address: str) -> None:
    """Set the body of a response to these parts, each compressed when the client is ready for it."""
    response.body = _compressed_stream(parts, address)
    _mark(response)


def _mark(response: web.Response) -> None:
    response.headers["Content-Encoding"] = "gzip"
    response.headers.add("Vary", "Accept-Encoding")


async def _compressed_stream(parts: AsyncIterable[bytes], address: str) -> AsyncIterator[bytes]:
    yield gzip_stream.HEADER
    sent: list[Segment] = []
    async for part in _gathered(parts):
        for segment in await _segments(part, address):
            yield segment.blocks
            sent.append(Segment(b"", segment.length, segment.checksum, segment.shift))
    yield gzip_stream.trailer(sent)


async def _gathered(parts: AsyncIterable[bytes]) -> AsyncIterator[bytes]:
    """Join small parts, which compress badly on their own."""
    pending = bytearray()
    async for part in parts:
        pending += part
        if len(pending) > THRESHOLD:
            yield bytes(pending)
            pending.clear()
    yield bytes(pending)


def _ready(part: bytes) -> Sequence[Segment] | None:
    if len(part) <= _SMALL:
        return (gzip_stream.segment(part),)
    return part.segments if isinstance(part, ReusedBytes) else None


async def _segments(part: bytes, address: str) -> Sequence[Segment]:
    segments = _ready(part)
    if segments is None:
        view, turn = memoryview(part), f"compression for {address}"
        steps = range(0, len(view), _STEP)
        segments = [await threads.run(turn, gzip_stream.segment, view[at : at + _STEP]) for at in steps]
        if isinstance(part, ReusedBytes) and sum(len(segment.blocks) for segment in segments) <= part.reserve:
            part.segments = segments
    return segments
