"""
Binds the API server's port, and accepts the connections of a server that runs as one process.

uvloop's own server accepts one connection in each iteration of the event loop. On a busy server that is a few dozen a
second, so that nodes time out and leaders lose their Leases while they wait to connect.
"""

import asyncio
import logging
import socket
import ssl
from collections.abc import Callable

from cluster.apiserver.handshakes import Handshakes
from cluster.net.binding import bind_socket

log = logging.getLogger(__name__)

BACKLOG = 4096
"""Linux's default limit. After a restart, every node connects several times."""
CLOSED_BOOT_SECONDS = 8.0
"""
The port opens after the boot, because the TLS handshakes of a large cluster would starve it. If the boot takes longer
than this, the port opens anyway, so that the health checks can tell why.
"""
_RETRY_SECONDS = 0.1


def bind(address: tuple[str, int]) -> socket.socket:
    """Return a non-blocking socket that refuses connections until it listens. Raises OSError."""
    family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
    listener = socket.socket(family)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        bind_socket(listener, address)
    except OSError:
        listener.close()
        raise
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # connections inherit it
    listener.setblocking(False)
    return listener


class Acceptor:
    def __init__(
        self,
        protocols: Callable[[], asyncio.Protocol],
        address: tuple[str, int],
        context: ssl.SSLContext,
        handshake_seconds: float,
    ) -> None:
        """Bind the port. Connections are refused until `open`. Raises OSError."""
        self._handshakes = Handshakes(protocols, context, handshake_seconds)
        self._loop = asyncio.get_running_loop()
        self._listener = bind(address)
        self.port: int = self._listener.getsockname()[1]
        self._failing = False

    def open(self) -> None:
        """Accept connections until `close`. Raises OSError if another server began to listen first."""
        self._listener.listen(BACKLOG)
        self._listen()

    def close(self) -> None:
        self._loop.remove_reader(self._listener.fileno())
        self._listener.close()
        self._handshakes.close()

    async def disconnect(self) -> None:
        """Disconnect the clients that remain after the drain."""
        await self._handshakes.disconnect()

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
            self._handshakes.add(connection)
