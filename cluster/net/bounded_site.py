"""
An aiohttp site whose unauthenticated connections count against a budget.

The site accepts connections itself, because the event loop's servers hide a connection until its TLS handshake ends.
"""

import asyncio
import contextlib
import logging
import socket
import ssl

from aiohttp import web

from cluster.net.connection_budget import ConnectionBudget

log = logging.getLogger(__name__)

BACKLOG = 128
ACCEPT_BATCH = 16
"""Maximum number of connections accepted before yielding to the event loop."""
ACCEPT_PAUSE = 1.0  # seconds after accept fails, as it does when the process has no free descriptor


def exempt(budget: ConnectionBudget, request: web.BaseRequest) -> None:
    """Exempt the connection of an authorized request from the budget."""
    peer = request.transport.get_extra_info("peername") if request.transport is not None else None
    if peer:
        budget.exempt(peer[0], peer[1])


class BoundedSite(web.BaseSite):
    """Replaces `web.TCPSite`. Several sites can share one `budget`."""

    def __init__(
        self,
        runner: web.ServerRunner,
        host: str,
        port: int,
        budget: ConnectionBudget,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        super().__init__(runner)
        self.port = port
        """After `start`, the port that the site listens on."""
        self._host, self._budget, self._tls, self._protocols = host, budget, tls, runner.server
        self._listeners: list[socket.socket] = []
        self._handshakes: dict[asyncio.Task[None], socket.socket] = {}

    @property
    def name(self) -> str:
        return f"{self._host}:{self.port}"

    async def start(self) -> None:
        """Start listening. Raises OSError."""
        await super().start()
        address_infos = socket.getaddrinfo(
            self._host or None, self.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        for family, _, _, _, address in dict.fromkeys(address_infos):
            listener = socket.create_server((address[0], self.port, *address[2:]), family=family, backlog=BACKLOG)
            listener.setblocking(False)
            self._listeners.append(listener)
            self.port = listener.getsockname()[1]
            self._listen(listener)

    async def stop(self) -> None:
        while self._listeners:
            listener = self._listeners.pop()
            asyncio.get_running_loop().remove_reader(listener.fileno())
            listener.close()
        for connection in self._handshakes.values():
            with contextlib.suppress(OSError):  # already closed
                connection.shutdown(socket.SHUT_RDWR)
        await asyncio.gather(*self._handshakes, return_exceptions=True)
        await super().stop()

    def _listen(self, listener: socket.socket) -> None:
        if listener in self._listeners:
            asyncio.get_running_loop().add_reader(listener.fileno(), self._accept, listener)

    def _accept(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        for _ in range(ACCEPT_BATCH):
            try:
                connection, peer = listener.accept()
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError as error:
                log.warning("cannot accept a connection on %s: %s", self.name, error)
                loop.remove_reader(listener.fileno())
                loop.call_later(ACCEPT_PAUSE, self._listen, listener)
                return
            connection.setblocking(False)
            self._budget.add(connection, peer[0], peer[1])
            task = loop.create_task(self._connect(connection), name=f"connection to {self.name}")
            self._handshakes[task] = connection
            task.add_done_callback(self._handshakes.pop)

    async def _connect(self, connection: socket.socket) -> None:
        assert self._protocols is not None  # noqa: S101  (BaseSite rejects a runner that is not set up)
        try:
            await asyncio.get_running_loop().connect_accepted_socket(self._protocols, connection, ssl=self._tls)
        except OSError as error:
            log.debug("a connection to %s ended during its handshake: %r", self.name, error)
