"""A worker's side of the supervision: receives connections, reports that it is alive and calls other workers."""

import asyncio
import logging
import socket
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from aiohttp import web

from cluster.apiserver.handshakes import Handshakes
from cluster.apiserver.limits.share import Share
from cluster.apiserver.worker_processes.channel import Channel

log = logging.getLogger(__name__)

REPORT_SECONDS = 0.25
METRICS = "/metrics"
PAGES = (METRICS, "/metrics/slis")
"""The pages that are summed over all workers."""


@dataclass(frozen=True, slots=True)
class Assignment:
    """What a forked worker gets from the supervisor."""

    index: int
    count: int
    port: int
    control: socket.socket
    connections: socket.socket


class Worker:
    def __init__(self, assignment: Assignment) -> None:
        self.index, self.port = assignment.index, assignment.port
        self.share = Share(assignment.index, assignment.count)
        self._assignment = assignment
        self._loop = asyncio.get_running_loop()
        self.started = asyncio.Event()
        """Set once this worker is ready and, when the server starts, all others are too."""
        self.stop = asyncio.Event()
        """Set when the whole server shuts down."""
        self._channel = Channel()
        self._channel.on_notice.update(started=self.started.set, stop=self.stop.set)
        self._handshakes: Handshakes | None = None
        self._established: set[object] = set()
        self._received = 0
        self._report_due = False

    async def connect(self) -> None:
        await self._channel.open(self._assignment.control)
        self._report_regularly()

    def report_ready(self) -> None:
        self._channel.notify("ready")

    # Calls between workers. They raise NoAnswer.

    def register(self, topic: str, handler: Callable[..., Awaitable[Any]]) -> None:
        self._channel.on_call[topic] = handler

    async def ask_first(self, topic: str, *arguments: Any) -> Any:
        """Return the result of worker 0's handler."""
        return await self._channel.call("first", topic, *arguments)

    async def call_all(self, topic: str, *arguments: Any) -> None:
        """Wait until the handler has run in every worker that is ready and responsive."""
        await self._channel.call("all", topic, *arguments)

    def summed(self, path: str, own: Callable[[], Awaitable[str]]) -> Callable[[], Awaitable[str]]:
        """Return a function that renders a metrics page for all workers. `own` renders it for this one."""
        self.register(path, own)

        async def render() -> str:
            return str(await self._channel.call("page", path, await own()))

        return render

    # Connections.

    def listen(self, server: web.Server, context: ssl.SSLContext, handshake_seconds: float) -> None:
        """Serve the connections that the supervisor passes, until `close`."""
        forget = server.connection_lost

        def connection_lost(handler: web.RequestHandler, exc: BaseException | None = None) -> None:
            forget(handler, exc)
            self._established.discard(handler)
            self._report_soon()

        server.connection_lost = connection_lost  # type: ignore[method-assign]

        def on_handshake(handler: asyncio.Protocol | None) -> None:
            if isinstance(handler, web.RequestHandler) and handler.transport is not None:
                self._established.add(handler)
            self._report_soon()

        self._handshakes = Handshakes(server, context, handshake_seconds, on_handshake)
        self._loop.add_reader(self._assignment.connections, self._receive, self._handshakes)
        self._channel.notify("listening")

    def close(self) -> None:
        """Take no more connections."""
        self._loop.remove_reader(self._assignment.connections)
        if self._handshakes is not None:
            self._handshakes.close()
        self._channel.notify("closed")

    async def disconnect(self) -> None:
        """Disconnect the clients that remain after the drain."""
        if self._handshakes is not None:
            await self._handshakes.disconnect()

    def _receive(self, handshakes: Handshakes) -> None:
        while True:
            try:
                data, descriptors, _, _ = socket.recv_fds(self._assignment.connections, 1, 1)
            except BlockingIOError:
                return
            if not data:  # the supervisor has exited
                self.close()
                return
            self._received += 1
            self._report_soon()
            if not descriptors:
                log.warning("dropped a connection: too many open files")
                continue
            connection = socket.socket(fileno=descriptors[0])
            connection.set_inheritable(False)
            handshakes.add(connection)

    def _report_regularly(self) -> None:
        self._loop.call_later(REPORT_SECONDS, self._report_regularly)
        self._report_soon()

    def _report_soon(self) -> None:
        if not self._report_due:
            self._report_due = True
            self._loop.call_soon(self._report)

    def _report(self) -> None:
        self._report_due = False
        shaking = 0 if self._handshakes is None else self._handshakes.unfinished
        self._channel.notify("report", self._received, shaking + len(self._established))
