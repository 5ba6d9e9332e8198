"""The messages for connection errors."""

import errno
import os

import aiohttp
import pytest

from cluster.net.connection_errors import dial, why


@pytest.mark.parametrize(
    ("fault", "told"),
    [
        (aiohttp.ConnectionTimeoutError("slow"), "dial tcp 192.0.2.1:80: i/o timeout"),
        (TimeoutError(), "context deadline exceeded"),
        (aiohttp.ServerDisconnectedError(), "EOF"),
        (ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET)), "connection reset by peer"),
        (OSError("no agent is connected"), "no agent is connected"),
    ],
)
def test_errors_use_go_messages(fault: BaseException, told: str) -> None:
    assert why(fault, "192.0.2.1:80") == told


def test_dial_error_includes_address() -> None:
    rejected = ConnectionRefusedError(errno.ECONNREFUSED, "whatever the event loop says")
    assert dial("2001:db8::1", 443, rejected) == "dial tcp [2001:db8::1]:443: connect: connection refused"
