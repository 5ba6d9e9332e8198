"""Limit the connections that a server keeps open for clients that have not authenticated."""

import contextlib
import socket

MAX_UNAUTHENTICATED = 256


class ConnectionBudget:
    """
    Tracks unauthenticated connections. Above the limit, it closes the oldest one of the address that has the most.

    A client that floods the port therefore loses its own connections, and other clients can still connect.
    """

    def __init__(self, limit: int = MAX_UNAUTHENTICATED) -> None:
        self._limit = limit
        self._by_address: dict[str, list[tuple[int, socket.socket]]] = {}
        """Client address -> (client port, connection), oldest first."""
        self._count = 0

    def add(self, connection: socket.socket, address: str, port: int) -> None:
        """Track a connection that was just accepted. Its owner closes it, also after it is shut down here."""
        self._by_address.setdefault(address, []).append((port, connection))
        self._count += 1
        if self._count > self._limit:
            for known in list(self._by_address):
                self._keep(known, [entry for entry in self._by_address[known] if entry[1].fileno() >= 0])
        if self._count > self._limit:
            busiest = max(self._by_address, key=lambda known: len(self._by_address[known]))
            (_, oldest), *others = self._by_address[busiest]
            self._keep(busiest, others)
            with contextlib.suppress(OSError):  # the client has already disconnected
                oldest.shutdown(socket.SHUT_RDWR)

    def exempt(self, address: str, port: int) -> None:
        """Stop tracking the connection of a client that has authenticated."""
        if address in self._by_address:
            self._keep(address, [connection for connection in self._by_address[address] if connection[0] != port])

    def _keep(self, address: str, connections: list[tuple[int, socket.socket]]) -> None:
        self._count += len(connections) - len(self._by_address[address])
        if connections:
            self._by_address[address] = connections
        else:
            del self._by_address[address]
