"""A client that lets a test control each byte of a connection to the API server."""

import asyncio
import contextlib
import re
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from cluster.apiserver.app import Apiserver
from tests.integration.conftest import TOKEN
from tests.waiting import TIMEOUT


@dataclass(frozen=True, slots=True)
class RawResponse:
    status: int
    head: bytes
    body: bytes


@dataclass(frozen=True, slots=True)
class RawConnection:
    """One TLS connection."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def answer(self, *, bodyless: bool = False) -> RawResponse:
        head = await asyncio.wait_for(self.reader.readuntil(b"\r\n\r\n"), TIMEOUT)
        match = re.search(rb"content-length: (\d+)", head, re.I)
        body = b"" if bodyless or match is None else await self.reader.readexactly(int(match[1]))
        return RawResponse(int(head.split(b" ", 2)[1]), head, body)

    async def ask(self, path: str, *headers: str, method: str = "GET", token: str = TOKEN) -> RawResponse:
        self.writer.write(request(path, *headers, method=method, token=token))
        return await self.answer(bodyless=method == "HEAD")

    async def ends(self) -> bytes:
        """Read until the server closes the connection."""
        return await asyncio.wait_for(self.reader.read(), TIMEOUT)


def request(path: str, *headers: str, method: str = "GET", token: str = TOKEN, body: bytes = b"") -> bytes:
    lines = [f"{method} {path} HTTP/1.1", "Host: 127.0.0.1", f"Authorization: Bearer {token}", *headers]
    if body:
        lines += ["Content-Type: application/json", f"Content-Length: {len(body)}"]
    return "\r\n".join([*lines, "", ""]).encode() + body


BYPASS_FAST_PATH = "TE: trailers"
"""A header that makes a request bypass the fast path."""


@asynccontextmanager
async def wire(server: Apiserver) -> AsyncIterator[RawConnection]:
    context = ssl.create_default_context(cafile=server.serving[0])
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port, ssl=context, limit=1 << 26)
    try:
        # The handler's task starts with the first request, so that request never takes the fast path.
        connected = RawConnection(reader, writer)
        assert (await connected.ask("/version")).status == 200
        yield connected
    finally:
        await leave(writer)


async def leave(writer: asyncio.StreamWriter) -> None:
    writer.transport.abort()
    with contextlib.suppress(OSError):
        await writer.wait_closed()
