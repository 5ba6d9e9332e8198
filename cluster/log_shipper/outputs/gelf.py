"""
Graylog GELF output over TCP and UDP.

Neither acknowledges messages, so data in flight when Graylog fails is lost. GELF over HTTP has no such loss.
"""

import itertools
import os
import socket
import ssl
from collections.abc import Iterator, Sequence

import orjson

from cluster.log_shipper.outputs.base import RefusedError, RetryableError
from cluster.log_shipper.outputs.http import tls
from cluster.log_shipper.record import Record, gelf
from cluster.machinery.log_receiver import Receiver

TIMEOUT = 30.0
DATAGRAM = 1420
"""Maximum datagram size that avoids fragmentation."""
MAX_CHUNKS = 128


class GelfOutput:
    def __init__(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self._socket: socket.socket | None = None
        self._numbers = itertools.count(int.from_bytes(os.urandom(6), "big"))

    def send(self, records: Sequence[Record]) -> None:
        texts = [orjson.dumps(gelf(record)) for record in records]
        try:
            self._socket = self._socket or self._connect()
            if self._receiver.transport == "udp":
                for text in texts:
                    for datagram in chunks(text, next(self._numbers)):
                        self._socket.send(datagram)
            else:
                self._check_open(self._socket)
                self._socket.sendall(b"".join(text + b"\0" for text in texts))
        except OSError as error:
            self.close()
            raise RetryableError(f"{type(error).__name__}: {error}") from error

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _check_open(self, connection: socket.socket) -> None:
        """Raise OSError if the server has closed the connection, because the kernel would still accept a write."""
        connection.setblocking(False)
        try:
            if connection.recv(1) == b"":
                raise ConnectionResetError("the receiver closed the connection")
        except (BlockingIOError, ssl.SSLWantReadError):
            return
        finally:
            connection.settimeout(TIMEOUT)

    def _connect(self) -> socket.socket:
        host, port = self._receiver.servers[0]
        if self._receiver.transport == "udp":
            family, kind, protocol, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)[0]
            connection = socket.socket(family, kind, protocol)
            connection.connect(address)
            return connection
        connection = socket.create_connection((host, port), timeout=TIMEOUT)
        return (
            tls(self._receiver).wrap_socket(connection, server_hostname=host)
            if self._receiver.transport == "tls"
            else connection
        )


def chunks(text: bytes, number: int) -> Iterator[bytes]:
    """Split a message into datagrams. Raises RefusedError if it needs too many chunks."""
    if len(text) <= DATAGRAM:
        yield text
        return
    chunk_size = DATAGRAM - 12
    count = -(-len(text) // chunk_size)
    if count > MAX_CHUNKS:
        raise RefusedError(f"a message of {len(text)} bytes is too long for UDP; use TCP or HTTP")
    identity = (number % 2**64).to_bytes(8, "big")
    for index in range(count):
        yield b"\x1e\x0f" + identity + bytes([index, count]) + text[index * chunk_size : (index + 1) * chunk_size]
