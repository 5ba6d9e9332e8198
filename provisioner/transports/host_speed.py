"""
Measure how much more time hosts need than the timeouts allow.

Hosts count how much work they get done in a second. That covers CPU quotas, emulation, stolen time and load alike.
"""

import asyncio
from collections.abc import Iterable

from provisioner.errors import HostUnreachableError
from provisioner.transports.base import Transport

EXPECTED_ROUNDS = 120
"""The speed that timeouts are chosen for, which is about a quarter of a server's core."""
MAX_SLOWDOWN = 20.0
_RESPONSE_TIMEOUT = 30.0  # seconds
_COUNT_ROUNDS = """
import time
rounds, end = 0, time.monotonic() + 1
while not rounds or time.monotonic() < end:
    sum(range(100_000))
    rounds += 1
print(rounds)
"""


async def slowdown(hosts: Iterable[Transport]) -> float:
    """Return the factor for timeouts that the slowest host needs now, from 1 to MAX_SLOWDOWN."""
    return min(max([1.0, *await asyncio.gather(*map(_measure, hosts))]), MAX_SLOWDOWN)


async def _measure(host: Transport) -> float:
    """A host that cannot respond gets no more time, so that the caller reports its own timeout."""
    try:
        async with asyncio.timeout(_RESPONSE_TIMEOUT):
            result = await host.run(["python3", "-IS", "-c", _COUNT_ROUNDS])
    except (HostUnreachableError, TimeoutError):
        return 1.0
    return EXPECTED_ROUNDS / int(result.stdout) if result.stdout.strip().isdecimal() else 1.0
