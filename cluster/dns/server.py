"""
The UDP and TCP sockets of a DNS server, shared by cluster DNS and federation DNS.

Messages are handled by a responder.
"""

import asyncio
import logging
import socket
from collections import Counter as Counts
from collections.abc import Callable, Iterator
from functools import partial
from ipaddress import ip_address
from typing import Any, Protocol, cast

from cluster.dns.stored_sockets import lasting_socket
from cluster.net.binding import bind_socket

log = logging.getLogger(__name__)

BACKLOG = 128
MAX_TCP_CONNECTIONS = 256
MAX_TCP_PER_CLIENT = 64
"""Maximum number of connections from one client address."""
TCP_IDLE = 10.0  # seconds
MAX_TCP_MESSAGE = 65_535
MAX_TCP_PENDING = 65_535 * 2  # bytes a client may send ahead of the responses
MAX_QUERY = 4096  # bytes over UDP
BATCH_SIZE = 64
"""Maximum number of queries handled before yielding to the event loop."""
RECEIVE_BUFFER = 4 << 20  # bytes: buffers a burst of 10,000 queries

Send = Callable[[bytes], None]


class MessageHandler(Protocol):
    """The interface of the object that handles received messages."""

    def respond(self, data: bytes, source: str, send: Send, *, datagram: bool) -> Iterator[bytes] | None:
        """
        Respond to one message through `send`: immediately, later or not at all. Malformed input never raises.

        Over TCP, may return further messages to send as fast as the client reads them.
        """

    async def close(self) -> None: ...


class UdpServer:
    """Drains the socket on each wake-up, which uses 20% less CPU per query than asyncio's datagram transport."""

    def __init__(self, responder: MessageHandler, udp: socket.socket) -> None:
        self._responder = responder
        self._socket = udp
        asyncio.get_running_loop().add_reader(udp.fileno(), self._readable)

    def _readable(self) -> None:
        receive, respond = self._socket.recvfrom, self._responder.respond
        try:
            for _ in range(BATCH_SIZE):
                data, client = receive(MAX_QUERY)
                if client[1]:
                    respond(data, plain_address(client[0]), partial(self._send, client), datagram=True)
        except BlockingIOError:
            pass
        except OSError as error:
            log.debug("client disconnected: %s", error)

    def _send(self, client: tuple[Any, ...], message: bytes) -> None:
        try:
            self._socket.sendto(message, client)
        except OSError as error:  # includes a full buffer; the client retries
            log.debug("cannot answer %s: %s", client, error)

    def stop_reading(self) -> None:
        asyncio.get_running_loop().remove_reader(self._socket.fileno())


class Connections:
    """Tracks open TCP connections and limits them per client and in total."""

    def __init__(self) -> None:
        self._open: dict[TcpConnection, str] = {}
        """Connection -> client address, oldest first."""
        self._by_source: Counts[str] = Counts()

    def add(self, connection: "TcpConnection", source: str) -> bool:
        """Add a connection. Return False if a limit is reached and no busier client can give one up."""
        if self._by_source[source] >= MAX_TCP_PER_CLIENT:
            return False
        if len(self._open) >= MAX_TCP_CONNECTIONS:
            ((busiest, count),) = self._by_source.most_common(1)
            if count <= self._by_source[source] + 1:
                return False
            oldest = next(held_connection for held_connection, address in self._open.items() if address == busiest)
            self.discard(oldest, busiest)
            oldest.abort()
        self._open[connection] = source
        self._by_source[source] += 1
        return True

    def discard(self, connection: "TcpConnection", source: str) -> None:
        if connection in self._open:
            del self._open[connection]
            self._by_source[source] -= 1
            if not self._by_source[source]:
                del self._by_source[source]

    def abort_all(self) -> None:
        for connection in list(self._open):
            connection.abort()


class TcpConnection(asyncio.Protocol):
    """A connection with pipelined, length-prefixed messages. It is closed when idle or if the client stops reading."""

    def __init__(self, responder: MessageHandler, connections: Connections) -> None:
        self._responder = responder
        self._connections = connections
        self._buffer = bytearray()
        self._source = ""
        self._transport: asyncio.Transport | None = None
        self._idle: asyncio.TimerHandle | None = None
        self._following: Iterator[bytes] | None = None
        self._paused = False
        self._unread = 0
        """Size of the write buffer when the idle timer was set."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._source = plain_address((transport.get_extra_info("peername") or ("",))[0])
        if not self._connections.add(self, self._source):
            self._transport.abort()
            return
        self._reset_idle_timer()

    def connection_lost(self, exc: Exception | None) -> None:
        self._connections.discard(self, self._source)
        self._transport = self._following = None
        if self._idle is not None:
            self._idle.cancel()

    def abort(self) -> None:
        if self._transport is not None:
            self._transport.abort()

    def _reset_idle_timer(self) -> None:
        if self._idle is not None:
            self._idle.cancel()
        self._unread = self._transport.get_write_buffer_size() if self._transport is not None else 0
        self._idle = asyncio.get_running_loop().call_later(TCP_IDLE, self._on_idle)

    def _on_idle(self) -> None:
        if self._transport is not None and 0 < self._transport.get_write_buffer_size() < self._unread:
            self._reset_idle_timer()  # the client is slowly reading a long response
        else:
            self.abort()

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        self._answer()
        if len(self._buffer) > MAX_TCP_PENDING:
            self.abort()  # too many queries queued behind a long response

    def _answer(self) -> None:
        """Handle buffered queries in order. A multi-message response is completed before the next starts."""
        buffer = self._buffer
        while self._following is None and len(buffer) >= 2:
            size = buffer[0] << 8 | buffer[1]
            if len(buffer) < 2 + size:
                break
            message = bytes(buffer[2 : 2 + size])
            del buffer[: 2 + size]
            self._reset_idle_timer()
            if self._transport is not None and self._transport.get_write_buffer_size() > MAX_TCP_PENDING:
                self.abort()  # the client sends queries but does not read
                return
            self._following = self._responder.respond(message, self._source, self._send, datagram=False)
            self._follow()

    def _follow(self) -> None:
        while self._following is not None and not self._paused:
            message = next(self._following, None)
            if message is None:
                self._following = None
            else:
                self._send(message)

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        self._reset_idle_timer()
        if self._following is not None:
            self._follow()
            self._answer()

    def _send(self, message: bytes) -> None:
        if self._transport is not None:
            self._transport.write(len(message).to_bytes(2, "big") + message)


def plain_address(source: str) -> str:
    """Convert an IPv4-mapped IPv6 address to plain IPv4."""
    return source.removeprefix("::ffff:") if source.startswith("::ffff:") and "." in source else source


class DnsServer:
    """Async context manager that listens on one address over UDP and TCP. `::` also accepts IPv4."""

    def __init__(self, responder: MessageHandler, address: str, port: int) -> None:
        self._responder = responder
        self._address = address
        self.port = port
        self._sockets: dict[socket.SocketKind, socket.socket] = {}
        self._udp: UdpServer | None = None
        self._tcp: asyncio.Server | None = None
        self._connections = Connections()

    def bind(self, *, lasting: bool = False) -> None:
        """
        Open the sockets, in which queries then wait. Raises OSError if the address is in use or not local.

        If `lasting`, systemd keeps them open while the service restarts.
        """
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            bind = partial(self._bound, kind)
            try:
                self._sockets[kind] = lasting_socket(kind, self._address, self.port, bind) if lasting else bind()
            except OSError:
                self._close_sockets()
                raise
            self.port = self._sockets[kind].getsockname()[1]
        self._sockets[socket.SOCK_STREAM].listen(BACKLOG)

    async def __aenter__(self) -> "DnsServer":
        """Start responding. Calls `bind` if necessary."""
        if not self._sockets:
            self.bind()
        self._tcp = await asyncio.get_running_loop().create_server(
            lambda: TcpConnection(self._responder, self._connections),
            sock=self._sockets.pop(socket.SOCK_STREAM),
            backlog=BACKLOG,
        )
        self._udp = UdpServer(self._responder, self._sockets[socket.SOCK_DGRAM])
        return self

    def _bound(self, kind: socket.SocketKind) -> socket.socket:
        version = ip_address(self._address).version
        # asyncio sets TCP_NODELAY only if the protocol is explicit. Without it, responses are delayed by 40 ms.
        protocol = socket.IPPROTO_UDP if kind == socket.SOCK_DGRAM else socket.IPPROTO_TCP
        sock = socket.socket(socket.AF_INET if version == 4 else socket.AF_INET6, kind, protocol)
        try:
            sock.setblocking(False)
            if kind == socket.SOCK_DGRAM:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER)
            else:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if version == 6:
                sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            bind_socket(sock, (self._address, self.port))
        except OSError:
            sock.close()
            raise
        return sock

    async def __aexit__(self, *_: object) -> None:
        if self._udp is not None:
            self._udp.stop_reading()
        if self._tcp is not None:
            self._tcp.close()
        try:
            await self._responder.close()
        finally:
            self._connections.abort_all()
            self._close_sockets()

    def _close_sockets(self) -> None:
        while self._sockets:
            self._sockets.popitem()[1].close()
