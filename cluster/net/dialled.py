"""HTTP over connections from a custom dial function, for servers that have no directly reachable address."""

import socket
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

import aiohttp

if TYPE_CHECKING:
    from aiohttp.client_proto import ResponseHandler
    from aiohttp.client_reqrep import ClientRequest
    from aiohttp.tracing import Trace

Dial = Callable[[], Awaitable[socket.socket]]
"""Opens a connection and returns a non-blocking socket that the caller must close. Raises OSError."""


class DialledConnector(aiohttp.BaseConnector):
    """An aiohttp connection pool over `dial`. A URL's host and port are ignored, and the tunnel provides TLS."""

    allowed_protocol_schema_set = frozenset({"http"})

    def __init__(self, dial: Dial, *, limit: int = 0, keepalive_timeout: float = 15.0) -> None:
        super().__init__(limit=limit, keepalive_timeout=keepalive_timeout)
        self._dial = dial

    async def _create_connection(
        self,
        req: "ClientRequest",
        traces: list["Trace"],
        timeout: aiohttp.ClientTimeout,  # noqa: ASYNC109 - aiohttp's signature
    ) -> "ResponseHandler":
        try:
            sock = await self._dial()
            _, protocol = await self._loop.create_connection(self._factory, sock=sock)
        except OSError as error:
            raise aiohttp.ClientConnectionError(str(error)) from error
        return protocol
