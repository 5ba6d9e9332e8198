"""
Limits the connections that have not yet sent valid credentials.

A new connection is always accepted. Above a limit, the source address that uses the most loses a connection, so a flood
from one address does not lock out the others.
"""

from typing import Protocol

from cluster.apiserver.limits.share import WHOLE, Share

CONNECTION_LIMIT = 2048
HEAD_BYTES_LIMIT = 16 << 20
"""The maximum total size of the incomplete request heads on these connections."""


class Closable(Protocol):
    def abort(self) -> None: ...


class UnauthenticatedConnections:
    def __init__(self, share: Share = WHOLE) -> None:
        self._share = share
        self._sources: dict[Closable, str] = {}
        self._by_source: dict[str, dict[Closable, int]] = {}
        """The connections of each address, oldest first, with the size of their incomplete heads."""
        self._bytes = 0

    def add(self, connection: Closable, source: str) -> None:
        if len(self._sources) >= self._share.of(CONNECTION_LIMIT):
            most: dict[Closable, int] = max(self._by_source.values(), key=len)
            self._close(next(iter(most)))
        self._sources[connection] = source
        self._by_source.setdefault(source, {})[connection] = 0

    def buffered(self, connection: Closable, size: int) -> None:
        """Record the size of a connection's incomplete head."""
        source = self._sources.get(connection)
        if source is None:
            return
        sizes = self._by_source[source]
        self._bytes += size - sizes[connection]
        sizes[connection] = size
        while self._bytes > max(self._share.of(HEAD_BYTES_LIMIT), HEAD_BYTES_LIMIT // 8):
            largest = max(self._by_source.values(), key=lambda heads: sum(heads.values()))
            self._close(max(largest, key=largest.__getitem__))

    def remove(self, connection: Closable) -> None:
        """Stop counting a connection that has authenticated or closed."""
        source = self._sources.pop(connection, None)
        if source is not None:
            self._bytes -= self._by_source[source].pop(connection)
            if not self._by_source[source]:
                del self._by_source[source]

    def _close(self, connection: Closable) -> None:
        self.remove(connection)
        connection.abort()
