"""End a stream with its client, and bound what is read from a peer. cluster/streams.md lists the users."""

import asyncio
import contextlib
import fcntl
import select
import socket
import struct
import sys
from collections.abc import AsyncIterator, Callable

import aiohttp

from cluster.net.connection_errors import ResponseTooLarge

POLL_SECONDS = 1.0
GRACE_SECONDS = 30.0
"""How long the other end may take to read what a client sent before it disconnected."""
_SIOCOUTQNSD = 0x894B
if sys.platform == "darwin":  # where a hang-up is reported only once both directions are closed
    _KEEP_IDLE, _HANG_UP = socket.TCP_KEEPALIVE, select.POLLHUP
else:
    _KEEP_IDLE, _HANG_UP = socket.TCP_KEEPIDLE, select.POLLRDHUP
_KEEPALIVE = {_KEEP_IDLE: 30, socket.TCP_KEEPINTVL: 15, socket.TCP_KEEPCNT: 6}
"""A client that disappears without closing its connection is noticed after two minutes."""


class ClientGone(ConnectionResetError):
    """The client disconnected, and the block was cancelled."""


@contextlib.asynccontextmanager
async def ending_with(client: asyncio.BaseTransport | None, *, grace: bool = False) -> AsyncIterator[None]:
    """
    Cancel the block when the client has disconnected, or with `grace` GRACE_SECONDS later. Raises ClientGone.

    The event loop does not notice that while backpressure has paused reading, so the socket is polled.
    """
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def check(is_first: bool = False) -> None:
        nonlocal timer
        if _is_connected(client, keep_alive=is_first):
            timer = loop.call_later(POLL_SECONDS, check)
        else:
            deadline.reschedule(loop.time() + (GRACE_SECONDS if grace else 0))

    try:
        async with asyncio.timeout(None) as deadline:
            timer = loop.call_later(POLL_SECONDS, check, True)
            try:
                yield
            finally:
                timer.cancel()
    except TimeoutError:
        if not deadline.expired():
            raise
        reset(client)
        raise ClientGone("the client disconnected") from None


def reset_when_gone(client: asyncio.BaseTransport | None, is_paused: Callable[[], bool]) -> None:
    """Close a connection whose client disconnects while reading from it is paused."""

    def check() -> None:
        if not is_paused():
            return
        if _is_connected(client, keep_alive=False):
            reset_when_gone(client, is_paused)
        else:
            reset(client)

    asyncio.get_running_loop().call_later(POLL_SECONDS, check)


def _is_connected(transport: asyncio.BaseTransport | None, *, keep_alive: bool) -> bool:
    if transport is None or transport.is_closing():
        return False
    sock = transport.get_extra_info("socket")
    if sock is None or sock.fileno() < 0:
        return False
    if keep_alive and sock.family != socket.AF_UNIX:
        with contextlib.suppress(OSError):  # the poll finds a broken socket
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for option, value in _KEEPALIVE.items():
                sock.setsockopt(socket.IPPROTO_TCP, option, value)
    poll = select.poll()
    poll.register(sock.fileno(), _HANG_UP)
    return not poll.poll(0)


def reset(transport: asyncio.BaseTransport | None) -> None:
    """Drop a connection with its unsent data. After `close`, a peer that does not read would never see the end."""
    if transport is None:
        return
    with contextlib.suppress(OSError, ValueError, AttributeError):  # already closed
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    with contextlib.suppress(AttributeError):  # asyncio's TLS transport after its close
        transport.abort()  # type: ignore[attr-defined]


def reset_if_stuck(transport: asyncio.BaseTransport | None) -> None:
    """Drop a connection that is about to be closed, unless the peer reads the rest within GRACE_SECONDS."""
    asyncio.get_running_loop().call_later(GRACE_SECONDS, reset, transport)


def close_soon(writer: asyncio.StreamWriter) -> None:
    """Close a connection once the peer has room for the rest, or drop it after GRACE_SECONDS."""

    def close_if_sent() -> None:
        if writer.is_closing():
            return
        if _has_unsent(writer.transport):
            asyncio.get_running_loop().call_later(POLL_SECONDS, close_if_sent)
        else:
            writer.close()

    if not writer.is_closing():
        reset_if_stuck(writer.transport)
        close_if_sent()


def _has_unsent(transport: asyncio.WriteTransport) -> bool:
    """The kernel would keep these bytes after a close, with the end of the stream behind them."""
    try:
        return fcntl.ioctl(transport.get_extra_info("socket").fileno(), _SIOCOUTQNSD, bytes(4)) != bytes(4)
    except (OSError, ValueError, AttributeError):  # not TCP, or already closed
        return False


async def read_body(response: aiohttp.ClientResponse, most: int) -> bytes:
    """Return the body, which has at most `most` bytes after decompression. Raises aiohttp.ClientError."""
    chunks, size = [], 0
    while chunk := await response.content.readany():
        size += len(chunk)
        if size > most:
            raise ResponseTooLarge(f"the response exceeds the limit of {most >> 20} MiB")
        chunks.append(chunk)
    return b"".join(chunks)
