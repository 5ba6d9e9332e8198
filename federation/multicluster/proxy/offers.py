"""
Gateways tell each other which routes work, so that clients avoid a failed Service or member without the federation.

The answer is a line of route names. It takes the same path as the traffic, so reading it also tests that path.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable
from pathlib import Path

log = logging.getLogger(__name__)

POLL_SECONDS = 1.0
TIMEOUT = 4.0  # seconds, enough for HAProxy to try a second address
MAX_FAILURES = 2
_MAX_BYTES = 1 << 20


async def serve_offers(path: Path, routes: Callable[[], Iterable[str]]) -> None:
    """Answer one peer until cancelled."""

    def answer(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(f"{' '.join(routes())}\n".encode())
        writer.close()

    async with await asyncio.start_unix_server(answer, path) as server:
        await server.serve_forever()


async def follow_offers(cluster: str, path: Path, report: Callable[[frozenset[str]], None]) -> None:
    """Report the offers of one peer until cancelled. A peer that does not answer offers nothing."""
    failures = 0
    while True:
        try:
            report(await _read(path))
        except (OSError, EOFError, asyncio.LimitOverrunError):
            failures += 1
            if failures == MAX_FAILURES:
                log.warning("the gateway of cluster %s is unreachable, or does not accept this one", cluster)
                report(frozenset())
        else:
            if failures >= MAX_FAILURES:
                log.info("the gateway of cluster %s is reachable", cluster)
            failures = 0
        await asyncio.sleep(POLL_SECONDS)


async def _read(path: Path) -> frozenset[str]:
    async with asyncio.timeout(TIMEOUT):
        reader, writer = await asyncio.open_unix_connection(path, limit=_MAX_BYTES)
        with contextlib.closing(writer):
            return frozenset((await reader.readuntil()).decode(errors="replace").split())
