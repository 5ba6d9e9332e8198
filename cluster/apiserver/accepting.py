"""
Accepts the connections of a server that runs as one process.

uvloop's own server accepts one connection in each iteration of the event loop. On a busy server that is a few dozen a
second, so that nodes time out and leaders lose their Leases while they wait to connect.

TLS handshakes start with the newest connection. If more arrive than the server can handle, serving the oldest first
would spend all its time on clients that are about to give up, and it would never recover.
"""

import asyncio
import logging
import select
import socket
import ssl
from collections.abc import Callable

log = logging.getLogger(__name__)

BACKLOG = 4096
"""Linux's default limit. After a restart, every node connects several times."""
_BATCH = 8
"""Handshakes to start in one loop iteration. Each takes several milliseconds, and delays connected clients."""
_HANGUP = getattr(select, "POLLRDHUP", select.POLLHUP)
_RETRY_SECONDS = 0.1


class Acceptor:
    def __init__(
        self,
        protocols: Callable[[], asyncio.Protocol],
        address: tuple[str, int],
        context: ssl.SSLContext,
        handshake_seconds: float,
    ) -> None:
        """Bind the port. Connections are refused until `open`. Raises OSError."""
        self._protocols, self._context, self._handshake_seconds = protocols, context, handshake_seconds
        self._loop = asyncio.get_running_loop()
        family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        self._listener = socket.socket(family)
        try:
            self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if family == socket.AF_INET6:
                self._listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            self._listener.bind(address)
        except OSError as error:
            self._listener.close()
            reason = str(error.strerror).lower()
            raise OSError(error.errno, f"error while attempting to bind on address {address!r}: {reason}") from error
        self._listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # connections inherit it
        self._listener.setblocking(False)
        self.port: int = self._listener.getsockname()[1]
        self._handshakes: set[asyncio.Task[None]] = set()
        self._failing = False
        self._waiting: list[socket.socket] = []
        self._next_batch: asyncio.Handle | None = None

    def open(self) -> None:
        """Accept connections until `close`. Raises OSError if another server began to listen first."""
        self._listener.listen(BACKLOG)
        self._listen()

    def close(self) -> None:
        self._loop.remove_reader(self._listener.fileno())
        self._listener.close()
        while self._waiting:
            self._waiting.pop().close()

    def _listen(self) -> None:
        if self._listener.fileno() >= 0:
            self._loop.add_reader(self._listener.fileno(), self._accept)

    def _accept(self) -> None:
        for _ in range(BACKLOG):
            try:
                connection = self._listener.accept()[0]
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError as error:
                if not self._failing:
                    log.warning("cannot accept connections, will retry: %s", error)
                self._failing = True
                self._loop.remove_reader(self._listener.fileno())
                self._loop.call_later(_RETRY_SECONDS, self._listen)
                return
            self._failing = False
            self._waiting.append(connection)
            self._schedule()

    def _schedule(self) -> None:
        if self._waiting and self._next_batch is None:
            self._next_batch = self._loop.call_soon(self._start_batch)

    def _start_batch(self) -> None:
        self._next_batch, started = None, 0
        while self._waiting and started < _BATCH:
            connection = self._waiting.pop()
            if _is_abandoned(connection):
                connection.close()
                continue
            started += 1
            connection.setblocking(False)
            task = self._loop.create_task(self._shake_hands(connection))
            self._handshakes.add(task)
            task.add_done_callback(self._handshakes.discard)
        self._schedule()

    async def _shake_hands(self, connection: socket.socket) -> None:
        try:
            await self._loop.connect_accepted_socket(
                self._protocols, connection, ssl=self._context, ssl_handshake_timeout=self._handshake_seconds
            )
        except OSError as error:
            log.debug("TLS handshake failed: %s", error)


def _is_abandoned(connection: socket.socket) -> bool:
    poll = select.poll()
    poll.register(connection, _HANGUP)
    return bool(poll.poll(0))
