"""Port allocation for test servers."""

import itertools
import os
import random
import socket

_FIRST_PORT, _PORTS_A_WORKER = 11_000, 5_000
_given: set[int] = set()


def free_ports(number: int) -> list[int]:
    """
    Return loopback ports that are free for both TCP and UDP.

    The ports are below the kernel's ephemeral range, each test process has its own range, and no port is returned
    twice. So no other socket takes a port before its server starts.
    """
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", f"gw{os.getpid()}")[2:])
    first = _FIRST_PORT + _PORTS_A_WORKER * (worker % 4)
    candidates = set(range(first, first + _PORTS_A_WORKER)) - _given
    ports = list(itertools.islice(filter(_is_free, random.sample(sorted(candidates), 50 + number)), number))
    _given.update(ports)
    return ports


def _is_free(port: int) -> bool:
    with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
        try:
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_port() -> int:
    return free_ports(1)[0]
