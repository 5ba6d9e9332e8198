"""
A client that requests a Service and writes to the API, five times per second each.

Each request uses a new connection and is retried once after RETRY seconds; a second failure counts as lost. Sockets are
bound to the local machines' bridge, so no traffic leaves this host.
"""

import asyncio
import collections
import itertools
import json
import socket
import ssl
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

RATE = 5.0  # requests per second, of each kind
RETRY = 0.2  # seconds before the single retry
SERVICE_TIMEOUT, API_TIMEOUT = 2.0, 3.0  # seconds per attempt
LONGEST = 3600.0  # maximum run time in seconds


@dataclass(slots=True)
class Outcomes:
    """The outcomes of one kind of request."""

    answered: list[float] = field(default_factory=list)
    """The monotonic time of each response."""
    retried: int = 0
    first_failures: list[tuple[str, str]] = field(default_factory=list)
    """The time of day and the error of each first attempt that failed, to compare with the ledger."""
    lost: list[tuple[float, str]] = field(default_factory=list)
    """The time and the retry's error for each lost request."""

    def longest_gap(self) -> float:
        """Return the longest time between two responses, in seconds."""
        return max((b - a for a, b in itertools.pairwise(sorted(self.answered))), default=0.0)

    def summary(self) -> str:
        reasons = collections.Counter(why for _, why in self.lost)
        why = "".join(f"; {count} × {reason}" for reason, count in reasons.most_common(3))
        return f"{len(self.answered)} answered, {self.retried} at the second try, {len(self.lost)} lost{why}"


@dataclass(frozen=True, slots=True)
class Target:
    """The destination of requests."""

    device: str
    """The bridge interface."""
    addresses: tuple[str, ...]
    """Used round-robin per attempt, like a load balancer."""
    port: int
    request: Callable[[int], bytes]
    """Returns the bytes of the nth request."""
    timeout: float
    tls: Callable[[], ssl.SSLContext] | None = None
    """Called for each attempt, because keys and CAs can be rotated."""


class Client:
    """Sends requests from a background thread during a `with` block."""

    def __init__(self, service: Target, api: Target) -> None:
        self.service, self.api = Outcomes(), Outcomes()
        self._targets = ((service, self.service), (api, self.api))
        self._over = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._send_all()))

    def __enter__(self) -> "Client":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()

    async def _send_all(self) -> None:
        async with asyncio.TaskGroup() as group:
            for target, requested in self._targets:
                group.create_task(self._send(target, requested))

    async def _send(self, target: Target, requested: Outcomes) -> None:
        began = time.monotonic()
        async with asyncio.TaskGroup() as running:
            for number in itertools.count():
                due = number / RATE - (time.monotonic() - began)
                if self._over.is_set() or number / RATE > LONGEST:
                    return
                await asyncio.sleep(max(0.0, due))
                running.create_task(_twice(target, number, requested))


async def _twice(target: Target, number: int, requested: Outcomes) -> None:
    for is_last in (False, True):
        why = await _once(target, number, target.addresses[(number + is_last) % len(target.addresses)])
        if not why:
            requested.answered.append(time.monotonic())
            requested.retried += is_last
            return
        if not is_last:
            requested.first_failures.append((time.strftime("%T", time.gmtime()), why))
            await asyncio.sleep(RETRY)
    requested.lost.append((time.monotonic(), why))


async def _once(target: Target, number: int, address: str) -> str:
    """Send one request. Return the error, or "" for a 2xx response."""
    try:
        async with asyncio.timeout(target.timeout):
            plain = await _dial(target.device, address, target.port)
            tls = target.tls() if target.tls else None
            # From here on, the connection owns and closes the socket.
            reader, writer = await asyncio.open_connection(
                sock=plain, ssl=tls, server_hostname=address if tls else None
            )
            try:
                writer.write(target.request(number))
                head = await reader.readline()
            finally:
                writer.transport.abort()
    except (OSError, TimeoutError, ValueError) as error:
        return type(error).__name__
    status = head.split(b" ")[1:2]
    return "" if status and status[0].startswith(b"2") else f"answer {head.decode('latin-1').strip()!r}"


async def _dial(device: str, address: str, port: int) -> socket.socket:
    plain = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    try:
        plain.setblocking(False)
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device.encode())
        await asyncio.get_running_loop().sock_connect(plain, (address, port))
    except BaseException:
        plain.close()
        raise
    return plain


def http(method: str, path: str, host: str, body: object = None, **headers: str) -> bytes:
    """Build an HTTP/1.1 request with `Connection: close`."""
    content = b"" if body is None else json.dumps(body).encode()
    lines = [f"{method} {path} HTTP/1.1", f"Host: {host}", "Connection: close", f"Content-Length: {len(content)}"]
    lines += [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
    return "\r\n".join([*lines, "", ""]).encode() + content
