"""
Schedules the TLS handshakes of accepted connections and closes them at shutdown, for one process or one worker.

Handshakes start with the newest connection. If more arrive than the server can handle, serving the oldest first would
spend all its time on clients that are about to give up, and it would never recover.
"""

import asyncio
import contextlib
import logging
import select
import socket
import ssl
import weakref
from collections.abc import Callable

log = logging.getLogger(__name__)

_BATCH = 8
"""Handshakes to start in one loop iteration. Each takes several milliseconds, and delays connected clients."""
_DISCONNECT_SECONDS = 1.0
_HANGUP = getattr(select, "POLLRDHUP", select.POLLHUP)


class Handshakes:
    def __init__(
        self,
        protocols: Callable[[], asyncio.Protocol],
        context: ssl.SSLContext,
        seconds: float,
        on_done: Callable[[asyncio.Protocol | None], None] = lambda _: None,
    ) -> None:
        """`on_done` gets the protocol of each connection after its handshake, or None if that failed."""
        self._protocols, self._context, self._seconds, self._on_done = protocols, context, seconds, on_done
        self._loop = asyncio.get_running_loop()
        self._waiting: list[socket.socket] = []
        self._running: dict[socket.socket, asyncio.Task[None]] = {}
        self._started: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        """The sockets that were passed to the event loop, which closes them."""
        self._next_batch: asyncio.Handle | None = None

    @property
    def unfinished(self) -> int:
        return len(self._waiting) + len(self._running)

    def add(self, connection: socket.socket) -> None:
        self._waiting.append(connection)
        self._schedule()

    def close(self) -> None:
        """Close the connections whose handshake has not started."""
        while self._waiting:
            self._waiting.pop().close()

    async def disconnect(self) -> None:
        """
        Disconnect all remaining clients, and wait until their sockets are closed.

        Closing a transport is not enough: TLS then waits up to 30 seconds for the client to confirm, which an idle
        client never does. A connection that is still in its handshake has no transport to close.
        """
        for connection in self._started:
            with contextlib.suppress(OSError):  # already closed or reset
                connection.shutdown(socket.SHUT_RDWR)
        deadline = self._loop.time() + _DISCONNECT_SECONDS
        while any(connection.fileno() >= 0 for connection in self._started) and self._loop.time() < deadline:  # noqa: ASYNC110 - a socket has no event for this
            await asyncio.sleep(0.001)

    def _schedule(self) -> None:
        if self._waiting and self._next_batch is None:
            self._next_batch = self._loop.call_soon(self._start_batch)

    def _start_batch(self) -> None:
        self._next_batch, started = None, 0
        while self._waiting and started < _BATCH:
            connection = self._waiting.pop()
            if _is_abandoned(connection):
                connection.close()
                self._on_done(None)
                continue
            started += 1
            connection.setblocking(False)
            self._started.add(connection)
            self._running[connection] = self._loop.create_task(self._shake_hands(connection))
        self._schedule()

    async def _shake_hands(self, connection: socket.socket) -> None:
        protocol, established = self._protocols(), False
        try:
            # The result is not used, because uvloop returns its own TLS protocol.
            await self._loop.connect_accepted_socket(
                lambda: protocol, connection, ssl=self._context, ssl_handshake_timeout=self._seconds
            )
            established = True
        except OSError as error:
            log.debug("TLS handshake failed: %s", error)
        finally:
            del self._running[connection]
            self._on_done(protocol if established else None)


def _is_abandoned(connection: socket.socket) -> bool:
    poll = select.poll()
    poll.register(connection, _HANGUP)
    return bool(poll.poll(0))
