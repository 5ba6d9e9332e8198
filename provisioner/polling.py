"""Poll until a condition holds, and report the last reason if it times out."""

import asyncio
from collections.abc import Awaitable, Callable


async def still_pending(check: Callable[[], Awaitable[str]], max_wait: float, *, again: float = 0.25) -> str:
    """
    Poll until `check` returns "", and return "". On timeout, return its last result.

    Args:
        ask: Returns the reason why the condition does not hold yet, or "". Its exceptions propagate immediately.
        max_wait: The total timeout in seconds, which also cancels a running check.
        again: Seconds between checks.
    """
    why = "no response"
    try:
        async with asyncio.timeout(max_wait) as limit:
            while True:
                why = await check()
                if not why:
                    return ""
                await asyncio.sleep(again)
    except TimeoutError:
        if not limit.expired():
            raise
    return why
