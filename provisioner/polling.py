"""Poll until a condition holds, and report the last reason if it times out."""

import asyncio
from collections.abc import Awaitable, Callable

from provisioner.phase_status import current_phase

_MAX_SHOWN_REASON = 120  # characters


async def still_pending(check: Callable[[], Awaitable[str]], max_wait: float, *, again: float = 0.25) -> str:
    """
    Poll until `check` returns "", and return "". On timeout, return its last result.

    Args:
        check: Returns the reason why the condition does not hold yet, or "". Its exceptions propagate immediately.
        max_wait: The total timeout in seconds, which also cancels a running check.
        again: Seconds between checks.
    """
    why, phase = "no response", current_phase()
    try:
        async with asyncio.timeout(max_wait) as limit:
            while True:
                why = await check()
                if not why:
                    return ""
                phase.waiting_for = " ".join(why.split())[:_MAX_SHOWN_REASON]
                await asyncio.sleep(again)
    except TimeoutError:
        if not limit.expired():
            raise
    finally:
        phase.waiting_for = ""
    return why
