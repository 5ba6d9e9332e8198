"""Wait for hosts: show the reason in the progress display, and give slow hosts more time."""

import asyncio
import math
from collections.abc import Awaitable, Callable, Collection

from cluster.waiting import Wait
from provisioner.phase_status import current_phase
from provisioner.transports.base import Transport
from provisioner.transports.host_speed import slowdown

_MAX_SHOWN_REASON = 120  # characters


async def still_pending(
    check: Callable[[], Awaitable[str]], max_wait: float, *, again: float = 0.25, hosts: Collection[Transport] = ()
) -> str:
    """
    Poll until `check` returns "", and return "". On timeout, return its last result.

    Args:
        check: Returns the reason why the condition does not hold yet, or "". Its exceptions propagate immediately.
        max_wait: The total timeout in seconds, which also cancels a running check.
        again: Seconds between checks.
        hosts: The hosts that do the work. The timeout passes only as fast as the slowest of them gets work done.
    """
    why, phase = "no response", current_phase()

    async def show_reason() -> str:
        nonlocal why
        why = await check()
        phase.waiting_for = " ".join(why.split())[:_MAX_SHOWN_REASON]
        return why

    polling = Wait(math.inf, again).last_obstacle(show_reason)
    tasks = (asyncio.create_task(polling), asyncio.create_task(_sleep_at_speed_of(hosts, max_wait)))
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        phase.waiting_for = ""
    return why


async def _sleep_at_speed_of(hosts: Collection[Transport], seconds: float) -> None:
    """Sleep until the hosts have done the work of `seconds`. A wait that ends in half that time measures nothing."""
    left = seconds
    while left > 0:
        await asyncio.sleep(seconds / 2)
        left -= seconds / 2 / await slowdown(hosts)
