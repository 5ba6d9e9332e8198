"""
Resolve server host names, each in its own thread.

The event loop's resolver shares a few threads (two with uvloop). An unresponsive name server blocks one of them for 30
seconds, so two such lookups would stop a multi-cluster client from connecting to any cluster.
"""

import asyncio
import contextlib
import socket
import threading
from typing import Any

from aiohttp.abc import AbstractResolver, ResolveResult

_NUMERIC = socket.AI_NUMERICHOST | socket.AI_NUMERICSERV


class NameLookup(AbstractResolver):
    """A resolver for an aiohttp connector, which deduplicates concurrent lookups and caches the results."""

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        """Resolve a host name. Raises OSError."""
        loop = asyncio.get_running_loop()
        response: asyncio.Future[list[Any]] = loop.create_future()

        def deliver(address_infos: list[Any], fault: OSError | None) -> None:
            if response.done():
                return  # the lookup was cancelled
            if fault is not None:
                response.set_exception(fault)
            else:
                response.set_result(address_infos)

        def look_up() -> None:
            address_infos: list[Any] = []
            fault = None
            try:
                address_infos = socket.getaddrinfo(
                    host, port, type=socket.SOCK_STREAM, family=family, flags=socket.AI_ADDRCONFIG
                )
            except (OSError, UnicodeError) as error:
                fault = error if isinstance(error, OSError) else OSError(f"{host!r} is not a valid host name: {error}")
            with contextlib.suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(deliver, address_infos, fault)

        threading.Thread(target=look_up, name=f"look up {host}", daemon=True).start()
        return [
            ResolveResult(
                hostname=host, host=_host(address), port=address[1], family=kind, proto=protocol, flags=_NUMERIC
            )
            for kind, _, protocol, _, address in await response
        ]

    async def close(self) -> None:
        """Do nothing: each thread exits when its lookup returns."""


def _host(address: tuple[Any, ...]) -> str:
    """Return the address as a string, with the scope ID that a link-local address requires."""
    scope = address[3] if len(address) > 3 else 0
    return f"{address[0]}%{scope}" if scope else str(address[0])
