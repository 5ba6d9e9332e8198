"""Joins the questions about copies that tasks ask at the same time into one request for each node."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass, field

import msgspec

from cluster.backups.errors import BackupError
from cluster.machinery.status_errors import ApiError

_JOIN_SECONDS = 0.05
_MOST_COPIES = 64
"""Their names fit into a URL."""


class Survey(msgspec.Struct, frozen=True):
    """Each entry is VOLUME/COPY."""

    present: frozenset[str]
    unchanged: frozenset[str]
    """Those whose volume had not been written when the request began."""


@dataclass(slots=True)
class _Exchange:
    entries: list[str]
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    result: Survey | BackupError | ApiError | None = None
    """None if the task that makes the request was canceled."""


class Exchanges:
    def __init__(self) -> None:
        self._open: dict[Hashable, _Exchange] = {}

    async def ask(self, node: Hashable, entry: str, request: Callable[[Sequence[str]], Awaitable[Survey]]) -> Survey:
        """The request begins after this call. Raises BackupError or ApiError."""
        while True:
            if (exchange := self._open.get(node)) is not None and len(exchange.entries) < _MOST_COPIES:
                exchange.entries.append(entry)
                await exchange.ended.wait()
            else:
                await self._make(node, exchange := _Exchange([entry]), request)
            if isinstance(exchange.result, Survey):
                return exchange.result
            if exchange.result is not None:
                raise exchange.result

    async def _make(
        self, node: Hashable, exchange: _Exchange, request: Callable[[Sequence[str]], Awaitable[Survey]]
    ) -> None:
        self._open[node] = exchange
        try:
            try:
                await asyncio.sleep(_JOIN_SECONDS)
            finally:
                if self._open.get(node) is exchange:
                    del self._open[node]
            exchange.result = await request(exchange.entries)
        except (BackupError, ApiError) as error:
            exchange.result = error
        finally:
            exchange.ended.set()
