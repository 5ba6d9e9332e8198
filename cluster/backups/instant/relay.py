"""Passes the difference between two instant copies from one member to another, through their API servers."""

import asyncio
import contextlib
import secrets
from collections.abc import AsyncGenerator, AsyncIterable

from cluster.backups.instant.copies import InstantCopies, common_base
from cluster.clock import monotonic

_PARTS_PER_SECOND = 10


class Relay:
    """All transfers of one relay share its bandwidth. It keeps nothing, and buffers one message at a time."""

    def __init__(self, source: InstantCopies, target: InstantCopies, bytes_per_second: int | None = None) -> None:
        self._source, self._target, self._rate = source, target, bytes_per_second
        self._free_at = monotonic()
        self.sent = 0
        """Bytes."""

    async def send(self, claim: str, to_claim: str, name: str) -> None:
        """Give `to_claim` the copy `name` of `claim`. Raises BackupError or ApiError."""
        ours, theirs = await asyncio.gather(self._source.names(claim), self._target.names(to_claim))
        if name not in theirs:
            base, key = common_base(ours, theirs), secrets.token_bytes(32)
            async with (
                contextlib.aclosing(self._source.send(claim, name, base, key=key)) as chunks,
                contextlib.aclosing(self._paced(chunks)) as paced,
            ):
                await self._target.receive(to_claim, name, base, paced, key=key)

    async def _paced(self, chunks: AsyncIterable[bytes]) -> AsyncGenerator[bytes, None]:
        async for chunk in chunks:
            self.sent += len(chunk)
            if self._rate is None:
                yield chunk
                continue
            size = self._rate // _PARTS_PER_SECOND
            for start in range(0, len(chunk), size):
                part, now = chunk[start : start + size], monotonic()
                # A sleep that ends late is made up for, but a pause earns no burst.
                self._free_at = max(self._free_at, now - 1 / _PARTS_PER_SECOND) + len(part) / self._rate
                await asyncio.sleep(self._free_at - now)
                yield part
