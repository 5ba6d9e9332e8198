"""Everything that differs between a server that is one process and a worker process of a supervised server."""

import asyncio
import logging
import ssl
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from typing import Protocol

from aiohttp import web

from cluster.apiserver.accepting import CLOSED_BOOT_SECONDS, Acceptor
from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.flags.options import Options
from cluster.apiserver.limits.share import WHOLE, Share
from cluster.apiserver.metrics_api.serving import MetricsApi
from cluster.apiserver.non_resource.routes import NonResourceHandler
from cluster.apiserver.worker_processes import event_limit, resource_usage
from cluster.apiserver.worker_processes.worker import Worker

log = logging.getLogger(__name__)

HANDSHAKE_SECONDS = 10.0

AwaitRevision = Callable[[int], Awaitable[None]]


class Connections(Protocol):
    def close(self) -> None:
        """Take no more connections."""

    async def disconnect(self) -> None:
        """Disconnect the clients that remain after the drain."""


class Role(ABC):
    share: Share
    port: int
    """The port in use, which differs from the option if that is 0."""
    started: asyncio.Event
    """Set once all processes of the server have booted."""

    @abstractmethod
    def listen(self, server: web.Server, context: ssl.SSLContext) -> Connections:
        """Prepare to serve connections. Raises OSError."""

    @abstractmethod
    async def open(self, boot: asyncio.Task[None]) -> None:
        """Let clients connect, once the boot has ended or has taken too long. Raises OSError."""

    @abstractmethod
    def report_booted(self) -> None:
        """Record that this process has booted."""

    @abstractmethod
    def server_stops(self) -> bool:
        """Return whether the whole server shuts down with this process."""

    @abstractmethod
    def in_every_process(self, await_revision: AwaitRevision) -> AwaitRevision:
        """Return a function that runs `await_revision` in all processes of the server."""

    @abstractmethod
    def replaced_plugins(self) -> Mapping[str, type[Plugin]]:
        """Return the admission plugins that replace built-in ones, by name."""

    @abstractmethod
    def adapt(self, pages: NonResourceHandler, views: object, catch_up: Callable[[], Awaitable[object]]) -> None:
        """Make the pages and views describe the whole server."""


class SingleProcess(Role):
    def __init__(self, options: Options) -> None:
        if (options.workers or 1) > 1:
            raise ValueError(f"--workers={options.workers} is not possible when the apiserver shares its process")
        self.share, self.port, self.started = WHOLE, 0, asyncio.Event()
        self._address = options.bind_address, options.secure_port

    def listen(self, server: web.Server, context: ssl.SSLContext) -> Connections:
        self._acceptor = Acceptor(server, self._address, context, HANDSHAKE_SECONDS)
        self.port = self._acceptor.port
        return self._acceptor

    async def open(self, boot: asyncio.Task[None]) -> None:
        await asyncio.wait({boot}, timeout=CLOSED_BOOT_SECONDS)
        self._acceptor.open()
        log.info("serving on %s:%d", self._address[0], self.port)

    def report_booted(self) -> None:
        self.started.set()

    def server_stops(self) -> bool:
        return True

    def in_every_process(self, await_revision: AwaitRevision) -> AwaitRevision:
        return await_revision

    def replaced_plugins(self) -> Mapping[str, type[Plugin]]:
        return {}

    def adapt(self, pages: NonResourceHandler, views: object, catch_up: Callable[[], Awaitable[object]]) -> None:
        """Do nothing: this process is the whole server."""


class WorkerProcess(Role):
    def __init__(self, worker: Worker) -> None:
        self.share, self.port, self.started = worker.share, worker.port, worker.started
        self._worker = worker

    def listen(self, server: web.Server, context: ssl.SSLContext) -> Connections:
        self._worker.listen(server, context, HANDSHAKE_SECONDS)
        return self._worker

    async def open(self, boot: asyncio.Task[None]) -> None:
        """Do nothing: the supervisor opens the port."""

    def report_booted(self) -> None:
        self._worker.report_ready()

    def server_stops(self) -> bool:
        return self._worker.stop.is_set()

    def in_every_process(self, await_revision: AwaitRevision) -> AwaitRevision:
        self._worker.register("revision", await_revision)
        return lambda revision: self._worker.call_all("revision", revision)

    def replaced_plugins(self) -> Mapping[str, type[Plugin]]:
        return {event_limit.NAME: event_limit.plugin_for(self._worker)}

    def adapt(self, pages: NonResourceHandler, views: object, catch_up: Callable[[], Awaitable[object]]) -> None:
        pages.metrics_pages = {path: self._worker.summed(path, own) for path, own in pages.metrics_pages.items()}
        pages.catch_up = catch_up
        if isinstance(views, MetricsApi):
            resource_usage.share(views, self._worker)
