"""Ask many addresses concurrently who answers, and which source address it sees. Blocking."""

import contextlib
import errno
import selectors
import socket
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from tests.compare.services.network import BACKENDS, NAMES, PORT
from tests.integration.network.namespaces import Namespace

DROPPED = "dropped"
_SILENCE = 0.3
"""
Seconds without any packet after which the open probes count as dropped.

The kernel delivers packets between namespaces during the sender's system call, and one thread is both the clients and
the servers. A busy machine therefore delays no reply beyond this.
"""
_BATCH = 200
"""More packets could overflow a queue of the kernel."""
_KINDS = {"TCP": socket.SOCK_STREAM, "UDP": socket.SOCK_DGRAM}


@dataclass(frozen=True)
class Probe:
    client: str
    address: str
    port: int
    protocol: str
    source: str = ""


class Prober(contextlib.ExitStack):
    """Runs the servers of all backends. Each answers every message with its name and the client's address."""

    def __init__(self, spaces: Mapping[str, Namespace]) -> None:
        super().__init__()
        self._spaces = spaces
        self._selector = selectors.DefaultSelector()
        self.callback(self._close_servers)
        for name in BACKENDS:
            for kind in _KINDS.values():
                server = spaces[name].socket(kind, address="::")
                server.bind(("::", PORT))
                server.setblocking(False)
                if kind == socket.SOCK_STREAM:
                    server.listen(1024)
                handler = self._accept if kind == socket.SOCK_STREAM else self._answer_datagram
                self._selector.register(server, selectors.EVENT_READ, partial(handler, name))

    def ask(self, probes: Sequence[Probe]) -> list[str]:
        """Use a new socket for each probe."""
        with contextlib.ExitStack() as stack:
            return self.exchange([stack.enter_context(client) for client in self.sockets(probes)], probes)

    def sockets(self, probes: Sequence[Probe]) -> list[socket.socket]:
        created = {
            name: iter(self._spaces[name].inside(lambda name=name: [_socket(p) for p in probes if p.client == name]))
            for name in {probe.client for probe in probes}
        }
        return [next(created[probe.client]) for probe in probes]

    def exchange(self, clients: Sequence[socket.socket], probes: Sequence[Probe]) -> list[str]:
        """Send one message through each socket, which may have been used before."""
        results: dict[socket.socket, str] = {}
        for number, (client, probe) in enumerate(zip(clients, probes, strict=True), 1):
            if client.type == socket.SOCK_DGRAM:  # forget a refusal of the previous message
                client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            code = client.connect_ex((probe.address, probe.port))
            # An ICMP error that arrives during the call is stored, but does not end the attempt.
            code = client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) or code if code == errno.EINPROGRESS else code
            if code in (0, errno.EINPROGRESS, errno.EISCONN):
                self._selector.register(client, selectors.EVENT_WRITE, partial(self._send, results))
            else:
                results[client] = _failure(code)
            while not number % _BATCH and self._serve(0):
                pass
        while len(results) < len(clients) and self._serve(_SILENCE):
            pass
        for client in set(clients) - results.keys():
            self._selector.unregister(client)
        return [results.get(client, DROPPED) for client in clients]

    def _serve(self, timeout: float) -> bool:
        events = self._selector.select(timeout)
        for key, _ in events:
            key.data(key.fileobj)
        return bool(events)

    def _send(self, results: dict[socket.socket, str], client: socket.socket) -> None:
        try:
            client.send(b"?")
        except OSError as error:
            results[client] = _failure(error.errno)
            self._selector.unregister(client)
        else:
            self._selector.modify(client, selectors.EVENT_READ, partial(self._receive, results))

    def _receive(self, results: dict[socket.socket, str], client: socket.socket) -> None:
        try:
            name, _, seen = client.recv(100).decode().partition(" ")
            results[client] = (
                f"{name} sees {'the client' if seen == client.getsockname()[0] else NAMES.get(seen, seen)}"
            )
        except OSError as error:
            results[client] = _failure(error.errno)
        self._selector.unregister(client)

    def _accept(self, name: str, server: socket.socket) -> None:
        connection, peer = server.accept()
        self._selector.register(connection, selectors.EVENT_READ, partial(self._answer, _reply(name, peer)))

    def _answer(self, reply: bytes, connection: socket.socket) -> None:
        with contextlib.suppress(ConnectionError):
            if connection.recv(100):
                connection.send(reply)
                return
        self._selector.unregister(connection)
        connection.close()

    def _answer_datagram(self, name: str, server: socket.socket) -> None:
        with contextlib.suppress(BlockingIOError):
            while True:
                _, peer = server.recvfrom(100)
                server.sendto(_reply(name, peer), peer)

    def _close_servers(self) -> None:
        for key in list(self._selector.get_map().values()):
            key.fileobj.close()
        self._selector.close()


def _socket(probe: Probe) -> socket.socket:
    client = socket.socket(socket.AF_INET6 if ":" in probe.address else socket.AF_INET, _KINDS[probe.protocol])
    client.setblocking(False)
    if probe.source:
        client.bind((probe.source, 0))
    return client


def _reply(name: str, peer: tuple[str, int]) -> bytes:
    return f"{name} {peer[0].removeprefix('::ffff:')}".encode()


def _failure(code: int) -> str:
    """A rule that drops the node's own datagram fails the system call."""
    return {errno.ECONNREFUSED: "refused", errno.EPERM: DROPPED}.get(code) or errno.errorcode[code]
