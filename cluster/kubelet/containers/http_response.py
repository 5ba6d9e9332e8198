"""
Read the HTTP/1 response to a probe or hook.

It accepts and rejects what Go's net/http does, with the same messages, because an application that is healthy upstream
must be healthy here. aiohttp, h11 and http.client each reject responses that Go accepts.
"""

import asyncio
import re
from dataclasses import dataclass

from cluster.machinery.field_errors import quoted

MAX_HEAD_BYTES = 10 * 1024 * 1024
MAX_CHUNK_LINE_BYTES = 4096
_READ_BYTES = 64 * 1024
_SHOWN_BYTES = 1024
_LINE_END = re.compile(rb"\n")
_HEAD_END = re.compile(rb"\A\r?\n|\n\r?\n")
_FOLD = re.compile(rb"\r?\n[ \t]+")
_INVALID_FIELD = re.compile(rb"^(?![\w!#$%&'*+.^`|~ -]+:[^\x00-\x08\n-\x1f\x7f]*\r?\n)([^\n]*?)\r?\n", re.MULTILINE)
"""Matches a line that is not a header field, including the empty line at the end."""
_USED_FIELD = re.compile(rb"^(content-length|transfer-encoding|location):([^\r\n]*)", re.IGNORECASE | re.MULTILINE)


class MalformedResponse(Exception):
    """The response is invalid or incomplete."""


@dataclass(frozen=True, slots=True)
class Head:
    status: int
    location: str = ""
    length: int | None = None
    """The length of the body, or None if it is chunked or ends with the connection."""
    chunked: bool = False


def parse_status_line(line: bytes) -> tuple[bytes, int]:
    """Return the HTTP version and the status. Raises MalformedResponse."""
    version, space, rest = line.partition(b" ")
    if not space:
        raise MalformedResponse(f"malformed HTTP response {_shown(line)}")
    status = rest.lstrip(b" ").partition(b" ")[0]
    if len(status) != 3 or not status.isdigit():
        raise MalformedResponse(f"malformed HTTP status code {_shown(status)}")
    if not re.fullmatch(rb"HTTP/\d\.\d", version):
        raise MalformedResponse(f"malformed HTTP version {_shown(version)}")
    return version, int(status)


def parse_head(version: bytes, status: int, block: bytes) -> Head:
    """Parse the header lines, including the empty line that ends them. Raises MalformedResponse."""
    fields = _used_fields(block)
    encodings = fields.get(b"transfer-encoding", []) if version >= b"HTTP/1.1" else []
    if len(encodings) > 1:
        raise MalformedResponse(f"too many transfer encodings: {_shown_list(encodings)}")
    if encodings and encodings[0].lower() != b"chunked":
        raise MalformedResponse(f"unsupported transfer encoding: {_shown(encodings[0])}")
    length = _content_length(fields.get(b"content-length", []))
    location = fields.get(b"location", [b""])[0].decode(errors="surrogateescape")
    if 100 <= status < 200 or status in (204, 304):
        return Head(status, location, 0)
    return Head(status, location, None if encodings else length, chunked=bool(encodings))


def _used_fields(block: bytes) -> dict[bytes, list[bytes]]:
    if block.startswith((b" ", b"\t")):
        raise MalformedResponse(f"malformed MIME header initial line: {_text(block.splitlines()[0])}")
    block = _FOLD.sub(b" ", block)
    first = _INVALID_FIELD.search(block)
    if first is not None and (invalid := first[1]):
        if b":" not in invalid:
            raise MalformedResponse(f"malformed MIME header: missing colon: {_shown(invalid)}")
        raise MalformedResponse(f"malformed MIME header line: {_text(invalid)}")
    fields: dict[bytes, list[bytes]] = {}
    for name, value in _USED_FIELD.findall(block):
        fields.setdefault(name.lower(), []).append(value.strip(b" \t"))
    return fields


def _content_length(values: list[bytes]) -> int | None:
    if not values:
        return None
    if len(set(values)) > 1:
        text = f"http: message cannot contain multiple Content-Length headers; got {_shown_list(values)}"
        raise MalformedResponse(text)
    if not values[0]:
        raise MalformedResponse('invalid empty Content-Length ""')
    digits = values[0].lstrip(b"0") or b"0"
    if not digits.isdigit() or len(digits) > 19 or int(digits) >= 1 << 63:
        raise MalformedResponse(f"bad Content-Length {_shown(values[0])}")
    return int(digits)


def _text(raw: bytes) -> str:
    return raw[:_SHOWN_BYTES].decode(errors="replace")


def _shown(raw: bytes) -> str:
    return quoted(_text(raw))


def _shown_list(values: list[bytes]) -> str:
    return f"[{' '.join(map(_shown, values[:10]))}]"


class ResponseReader:
    """Reads one response. The methods raise MalformedResponse or OSError."""

    def __init__(self, stream: asyncio.StreamReader) -> None:
        self._stream = stream
        self._buffer = bytearray()

    async def head(self) -> Head:
        """Read the head of the final response. Raises EOFError if the server sent nothing."""
        if not await self._fill():
            raise EOFError
        left = MAX_HEAD_BYTES
        too_long = f"net/http: server response headers exceeded {MAX_HEAD_BYTES} bytes; aborted"
        while True:
            line = await self._read_through(_LINE_END, left, too_long)
            if not line:
                raise MalformedResponse("unexpected EOF")
            version, status = parse_status_line(line.removesuffix(b"\n").removesuffix(b"\r"))
            block = await self._read_through(_HEAD_END, left - len(line), too_long)
            if not _HEAD_END.search(block):
                raise MalformedResponse("unexpected EOF")
            head = parse_head(version, status, block)
            if not 100 <= status < 200 or status == 101:
                return head
            left -= len(line) + len(block)

    async def body(self, head: Head, limit: int) -> bytes:
        """Read at most `limit` bytes of the body, without decompressing them."""
        if head.chunked:
            return await self._read_chunks(limit)
        if head.length is None:
            return await self._read(limit)
        return await self._read_exactly(min(head.length, limit))

    async def _read_chunks(self, limit: int) -> bytes:
        body = bytearray()
        while True:
            line = await self._read_through(_LINE_END, MAX_CHUNK_LINE_BYTES, "header line too long")
            if not line.endswith(b"\n"):
                raise MalformedResponse("unexpected EOF")
            if not line.endswith(b"\r\n"):
                raise MalformedResponse("chunked line ends with bare LF")
            digits = line.rstrip().partition(b";")[0]
            if not re.fullmatch(rb"[0-9a-fA-F]{1,16}", digits):
                raise MalformedResponse("invalid byte in chunk length")
            if not (size := int(digits, 16)):
                return bytes(body)
            body += await self._read_exactly(min(size, limit - len(body)))
            if len(body) == limit:
                return bytes(body)
            if await self._read_exactly(2) != b"\r\n":
                raise MalformedResponse("malformed chunked encoding")

    async def _fill(self) -> bool:
        received = await self._stream.read(_READ_BYTES)
        self._buffer += received
        return bool(received)

    def _take(self, size: int) -> bytes:
        taken = bytes(self._buffer[:size])
        del self._buffer[:size]
        return taken

    async def _read(self, size: int) -> bytes:
        """Read `size` bytes, or fewer if the connection ends."""
        while len(self._buffer) < size and await self._fill():
            pass
        return self._take(size)

    async def _read_exactly(self, size: int) -> bytes:
        content = await self._read(size)
        if len(content) < size:
            raise MalformedResponse("unexpected EOF")
        return content

    async def _read_through(self, end: re.Pattern[bytes], limit: int, too_long: str) -> bytes:
        """Read up to and including a match of `end`, or until the connection ends."""
        searched = 0
        while (match := end.search(self._buffer, searched, limit)) is None:
            if len(self._buffer) >= limit:
                raise MalformedResponse(too_long)
            searched = max(0, len(self._buffer) - 2)
            if not await self._fill():
                return self._take(len(self._buffer))
        return self._take(match.end())
