"""An address of this host that the API server's proxies accept."""

import socket

import pytest


def own_address() -> str:
    """Return a non-loopback address of this host, without sending a packet."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect(("192.0.2.1", 9))
        except OSError:
            pytest.skip("this host has loopback addresses only, and proxies do not go there")
        return str(probe.getsockname()[0])
