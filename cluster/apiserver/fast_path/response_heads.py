"""Encodes the fast path's response headers and splits large bodies into chunks."""

from collections.abc import Iterable

from aiohttp import web
from aiohttp.helpers import rfc822_formatted_time
from aiohttp.http import SERVER_SOFTWARE

from cluster.clock import unix_time

CHUNK_SIZE = 256 << 10
"""The number of bytes per write. Smaller responses are sent in a single write."""


class ResponseHead:
    """Builds the status line and headers, with the same fields in the same order as the aiohttp handler."""

    def __init__(self) -> None:
        self._second = 0
        self._tail = b""

    def of(self, length: int, more: bytes) -> bytes:
        """Return the head of a successful read. `more` contains complete additional header lines."""
        return (
            b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nCache-Control: no-cache, private\r\n"
            b"%bContent-Length: %d%b\r\n" % (more, length, self._now())
        )

    def of_response(self, response: web.Response, length: int, *, last: bool) -> bytes:
        """Return the head for an aiohttp response. With `last`, add `Connection: close`."""
        lines = "".join([f"{name}: {value}\r\n" for name, value in response.headers.items()]).encode()
        return b"HTTP/1.1 %d %b\r\n%bContent-Length: %d%b%b\r\n" % (
            response.status,
            response.reason.encode(),
            lines,
            length,
            self._now(),
            b"Connection: close\r\n" if last else b"",
        )

    def _now(self) -> bytes:
        now = int(unix_time())
        if now != self._second:
            self._second = now
            self._tail = f"\r\nDate: {rfc822_formatted_time()}\r\nServer: {SERVER_SOFTWARE}\r\n".encode()
        return self._tail


def chunks(parts: Iterable[bytes]) -> Iterable[memoryview]:
    for part in parts:
        view = memoryview(part)
        for at in range(0, len(view), CHUNK_SIZE):
            yield view[at : at + CHUNK_SIZE]
