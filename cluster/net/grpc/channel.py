"""
A gRPC channel to one server. It connects on first use and reconnects when the connection is lost.

After a failed attempt, calls fail immediately with the same error until the backoff expires.
"""

import asyncio
import random
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cluster.net.grpc.calls import StreamCall, UnaryCall
from cluster.net.grpc.connection import Connection
from cluster.net.grpc.errors import GrpcError
from cluster.net.grpc.headers import request_block
from cluster.net.server_verification import verifying_context
from cluster.waiting import Backoff

CONNECT_TIMEOUT = 5.0
"""Seconds for the TCP and TLS handshakes and the first frame."""
FIRST_PAUSE, LONGEST_PAUSE = 0.1, 2.0
CLOSE_TIMEOUT = 0.2
"""Seconds that the peer has to complete a graceful close."""
DEFAULT_MAX_MESSAGE = 16 << 20


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """PEM files, read at every connect so that a renewed certificate is used. An empty `ca` trusts the system's."""

    ca: str = ""
    cert: str = ""
    key: str = ""

    def context(self) -> ssl.SSLContext:
        """Build the TLS context. Raises OSError, including ssl.SSLError, for missing or invalid files."""
        context = verifying_context(cafile=self.ca)
        if self.cert:
            context.load_cert_chain(self.cert, self.key or None)
        context.set_alpn_protocols(["h2"])
        return context


class Channel:
    """Call from one event loop; `close` when done. `target` is HOST:PORT or unix:///PATH."""

    def __init__(
        self,
        target: str,
        tls: TlsFiles | None = None,
        *,
        max_message: int = DEFAULT_MAX_MESSAGE,
        keepalive: float = 0.0,
    ) -> None:
        """
        Create a channel without connecting. With `tls` None, it uses plaintext.

        `max_message` limits the size of a received message in bytes. `keepalive` is the idle time in seconds after
        which a ping is sent while calls are open; 0 disables pings. Servers close connections that ping too often: etcd
        allows one ping every 5 s, most others one every 5 min.
        """
        self._keepalive = keepalive
        self.target = target
        self._tls = tls
        self._max_message = max_message
        self._socket = Path(target.removeprefix("unix://")) if target.startswith("unix:") else None
        self._authority = "localhost" if self._socket is not None else target
        self._blocks: dict[str, bytes] = {}
        self._connection: Connection | None = None
        self._connecting: asyncio.Task[None] | None = None
        self._open: set[Connection] = set()
        """All open connections, including retired ones that are finishing their calls."""
        self._backoff = Backoff(FIRST_PAUSE, LONGEST_PAUSE)
        self._retry_at = 0.0
        self._last_error = ""
        self._closed = False

    async def unary(
        self, path: str, request: bytes, seconds: float | None, *, metadata: Sequence[tuple[str, str]] = ()
    ) -> bytes:
        """Call a method such as /package.Service/Method. Raises GrpcError. `seconds` None means no deadline."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + seconds if seconds is not None else 0.0
        while True:
            known = self._connection
            connection = known or await self._get_connection(deadline)
            call = UnaryCall(self._block(path, metadata), request, deadline, self._max_message, loop)
            connection.start(call)
            try:
                return await call.answer
            except GrpcError as error:
                # An idle connection may have been closing. Retry on a new one.
                if error.processed or error.code != "UNAVAILABLE" or known is None or known.usable:
                    raise
            except asyncio.CancelledError:
                connection.cancel(call)
                raise

    async def stream(
        self, path: str, request: bytes, seconds: float, *, ends: bool = False, metadata: Sequence[tuple[str, str]] = ()
    ) -> StreamCall:
        """
        Open a stream with its first message. The caller must cancel it when done.

        `seconds` limits only connecting; the stream has no deadline. With `ends`, `request` is the only message.
        """
        connection = self._connection or await self._get_connection(asyncio.get_running_loop().time() + seconds)
        call = StreamCall(self._block(path, metadata), request, self._max_message, ends=ends)
        connection.start(call)
        return call

    def _block(self, path: str, metadata: Sequence[tuple[str, str]] = ()) -> bytes:
        block = self._blocks.get(path)
        if block is None or metadata:
            block = request_block(path, self._authority, secure=self._tls is not None, metadata=metadata)
            if not metadata:
                self._blocks[path] = block
        return block

    async def _get_connection(self, deadline: float) -> Connection:
        """Return a connection, connecting if necessary. Raises GrpcError."""
        while self._connection is None:
            if self._closed:
                raise GrpcError("UNAVAILABLE", f"the channel to {self.target} is closed", processed=False)
            loop = asyncio.get_running_loop()
            if self._connecting is None:
                if loop.time() < self._retry_at:
                    raise self._unreachable()
                self._connecting = loop.create_task(self._connect(), name=f"connect {self.target}")
            try:
                async with asyncio.timeout_at(deadline or None):
                    await asyncio.wait([self._connecting])
            except TimeoutError:
                message = f"timed out connecting to {self.target}"
                raise GrpcError("DEADLINE_EXCEEDED", message, processed=False) from None
            if self._last_error:
                raise self._unreachable()
        return self._connection

    def _unreachable(self) -> GrpcError:
        return GrpcError("UNAVAILABLE", f"failed to connect to {self.target}: {self._last_error}", processed=False)

    async def _connect(self) -> None:
        """Connect and set `_connection`, or record the error and the time of the next attempt."""
        loop = asyncio.get_running_loop()
        connection = Connection(loop, self.target, self._on_unusable, self._keepalive)
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT):
                await self._dial(loop, connection)
                await connection.settled
        except (OSError, GrpcError, TimeoutError) as error:
            connection.abort()
            self._record_failure(_reason(error))
        except asyncio.CancelledError:
            connection.abort()
            raise
        else:
            if connection.usable:
                self._last_error, self._retry_at = "", 0.0
                self._backoff.reset()
                self._connection = connection
            else:
                self._record_failure("the server accepts no new calls")
        finally:
            self._connecting = None

    def _record_failure(self, message: str) -> None:
        self._last_error = message
        pause = self._backoff.fail() * random.uniform(0.8, 1.2)  # noqa: S311
        self._retry_at = asyncio.get_running_loop().time() + pause

    async def _dial(self, loop: asyncio.AbstractEventLoop, connection: Connection) -> None:
        if self._socket is not None:
            await loop.create_unix_connection(lambda: connection, str(self._socket))
        else:
            host, port = _host_and_port(self.target)
            if self._tls is None:
                await loop.create_connection(lambda: connection, host, port)
            else:
                context = self._tls.context()
                transport, _ = await loop.create_connection(
                    lambda: connection,
                    host,
                    port,
                    ssl=context,
                    server_hostname=host,
                    ssl_handshake_timeout=CONNECT_TIMEOUT,
                    ssl_shutdown_timeout=CLOSE_TIMEOUT,
                )
                if transport.get_extra_info("ssl_object").selected_alpn_protocol() != "h2":
                    raise GrpcError("UNAVAILABLE", "the server does not support HTTP/2", processed=False)
        self._open.add(connection)
        connection.closed.add_done_callback(lambda _: self._open.discard(connection))

    def _on_unusable(self, connection: Connection) -> None:
        if self._connection is connection:
            self._connection = None

    def renew(self, grace: float) -> None:
        """Use a new connection for further calls. Running calls have `grace` seconds to finish."""
        if self._connecting is not None:  # it may have read the old certificate files
            self._connecting.add_done_callback(lambda _: self._retire_all(grace))
        self._retire_all(grace)

    def _retire_all(self, grace: float) -> None:
        loop = asyncio.get_running_loop()
        for connection in tuple(self._open):
            connection.retire()
            ending = loop.call_later(grace, connection.close, "the grace period of the old connection expired")
            connection.closed.add_done_callback(partial(_cancel, ending))

    async def close(self) -> None:
        """Close the channel and fail all open calls."""
        self._closed = True
        if self._connecting is not None:
            self._connecting.cancel()
            await asyncio.wait([self._connecting])
        connections = tuple(self._open)
        for connection in connections:
            connection.close(f"the channel to {self.target} was closed")
        if connections:
            await asyncio.wait([connection.closed for connection in connections], timeout=CLOSE_TIMEOUT)
        for connection in connections:
            connection.abort()


def _host_and_port(target: str) -> tuple[str, int]:
    host, _, port = target.rpartition(":")
    return host.strip("[]"), int(port)


def _cancel(ending: asyncio.TimerHandle, _: object) -> None:
    ending.cancel()


def _reason(fault: Exception) -> str:
    if isinstance(fault, GrpcError):
        return fault.details
    if isinstance(fault, TimeoutError):
        return f"no response within {CONNECT_TIMEOUT:g} s"
    return str(fault) or type(fault).__name__
