"""An HTTP client that sends prepared requests and decodes nothing, so that it uses less CPU than the server."""

import asyncio
import json
import re
import ssl
from collections.abc import Iterable, Sequence
from typing import Any

_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE)
_LAST_CHUNK = b"\r\n0\r\n\r\n"
JSON = "application/json"


def request(
    method: str, path: str, body: Any = None, *, token: str = "", kind: str = JSON, accept: str = JSON
) -> bytes:
    content = b"" if body is None else body if isinstance(body, bytes) else json.dumps(body).encode()
    lines = [f"{method} {path} HTTP/1.1", "Host: 127.0.0.1", "User-Agent: bench", f"Accept: {accept}"]
    lines += [f"Authorization: Bearer {token}"] if token else []
    lines += [f"Content-Type: {kind}", f"Content-Length: {len(content)}"] if content else []
    return "\r\n".join([*lines, "", ""]).encode() + content


class Sender(asyncio.Protocol):
    """Sends requests one after another on one connection. `done` fails at the first response that is not 2xx."""

    def __init__(self, requests: Iterable[bytes]) -> None:
        self._requests = iter(requests)
        self.done = asyncio.get_running_loop().create_future()
        self._head, self._left, self._tail = b"", None, b""

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.done.done():
            self.done.set_exception(exc or ConnectionError("the server closed the connection"))

    def send_next(self) -> None:
        self._head, self._left, self._tail = b"", None, b""
        if (data := next(self._requests, None)) is None:
            self.done.set_result(None)
        else:
            self.transport.write(data)

    def data_received(self, data: bytes) -> None:
        if self.done.done():
            return
        if self._left is None:
            self._head += data
            head, separator, data = self._head.partition(b"\r\n\r\n")
            if not separator:
                return
            if head[9:10] != b"2":
                self.done.set_exception(RuntimeError(f"{head[:20]!r}: {data[:600]!r}"))
                return
            self._left = int(length[1]) if (length := _LENGTH.search(head)) else -1
        if self._left >= 0:
            self._left -= len(data)
        self._tail = (self._tail + data[-len(_LAST_CHUNK) :])[-len(_LAST_CHUNK) :]
        if self._left == 0 or (self._left < 0 and self._tail == _LAST_CHUNK):
            self.send_next()


class Watcher(asyncio.Protocol):
    """Counts the events of one JSON watch by their line ends."""

    def __init__(self, watch: bytes, expected: int) -> None:
        self._watch, self._left, self._last = watch, expected, b""
        self.opened, self.done = (asyncio.get_running_loop().create_future() for _ in range(2))

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        transport.write(self._watch)

    def connection_lost(self, exc: Exception | None) -> None:
        if self.opened.done() and not self.done.done():
            self.done.set_exception(exc or ConnectionError(f"the watch ended with {self._left} events to come"))

    def data_received(self, data: bytes) -> None:
        if not self.opened.done():
            if data[9:12] != b"200":
                self.opened.set_exception(RuntimeError(f"the watch was refused: {data[:600]!r}"))
                return
            self.opened.set_result(None)
        at = data.find(b"\n")  # four times as fast as bytes.count
        while at >= 0:
            self._left -= (data[at - 1 : at] if at else self._last) == b"}"
            at = data.find(b"\n", at + 1)
        self._last = data[-1:]
        if self._left <= 0 and not self.done.done():
            self.done.set_result(None)


async def connect(port: int, protocols: Sequence[tuple[ssl.SSLContext, asyncio.Protocol]]) -> None:
    loop = asyncio.get_running_loop()
    for context, protocol in protocols:
        await loop.create_connection(lambda protocol=protocol: protocol, "127.0.0.1", port, ssl=context)
