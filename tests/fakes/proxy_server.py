"""
An HTTP and SOCKS5 proxy on loopback, with optional TLS.

It forwards every connection to one target set by the test, and never resolves or dials the requested host.
"""

import asyncio
import base64
import contextlib
import ssl
from typing import Self


class ProxyServer:
    def __init__(self, target: str, *, tls: ssl.SSLContext | None = None, login: str = "") -> None:
        """
        Args:
            target: `127.0.0.1:PORT`, the destination of every connection.
            login: the required USER:PASSWORD.
        """
        self.asked: list[str] = []
        """The host:port requested by each connection."""
        self._target, self._tls, self._login = target, tls, login
        self._tasks: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0, ssl=self._tls)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def url(self, scheme: str = "http") -> str:
        return f"{scheme}://{f'{self._login}@' if self._login else ''}127.0.0.1:{self.port}"

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        with contextlib.suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            first = await reader.readexactly(1)
            led = await (self._socks(reader, writer) if first == b"\x05" else self._http(first, reader, writer))
            if led:
                host, _, port = self._target.rpartition(":")
                back, onward = await asyncio.open_connection(host, int(port))
                try:
                    await asyncio.gather(_pump(reader, onward), _pump(back, writer))
                finally:
                    onward.close()
        writer.close()
        self._tasks.discard(task)

    async def _http(self, first: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        head = (first + await reader.readuntil(b"\r\n\r\n")).decode()
        expected = base64.b64encode(self._login.encode()).decode()
        if self._login and f"proxy-authorization: basic {expected}".lower() not in head.lower():
            writer.write(b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n")
            return False
        method, where, _ = head.split(" ", 2)
        if method != "CONNECT":
            writer.write(b"HTTP/1.1 405 Method Not Allowed\r\nContent-Length: 0\r\n\r\n")
            return False
        self.asked.append(where)
        writer.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
        return True

    async def _socks(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        """Source: RFC 1928."""
        await reader.readexactly((await reader.readexactly(1))[0])
        writer.write(b"\x05\x00")
        _, _, _, kind = await reader.readexactly(4)
        assert kind == 3, "the client must let the proxy resolve the name"
        host = (await reader.readexactly((await reader.readexactly(1))[0])).decode()
        self.asked.append(f"{host}:{int.from_bytes(await reader.readexactly(2))}")
        writer.write(b"\x05\x00\x00\x01" + bytes(6))
        return True


async def _pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(65536):
        writer.write(data)
        await writer.drain()
    writer.close()
