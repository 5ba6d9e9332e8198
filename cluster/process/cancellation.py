"""
Helpers for cancelling tasks that wait inside a library or run work that must not be interrupted.

Before Python 3.12, `asyncio.wait_for`, which dnspython uses, loses a cancellation that coincides with its result. A
loop then keeps running and the task that cancelled it waits forever.
"""

import asyncio
from collections.abc import Awaitable
from typing import TypeVar

Result = TypeVar("Result")


async def propagate_cancellation(waited_for: Awaitable[Result]) -> Result:
    """Await a result, but raise CancelledError if the task was cancelled meanwhile, even if the awaitable hid that."""
    task = asyncio.current_task()
    before = task.cancelling() if task is not None else 0
    try:
        return await waited_for
    finally:
        if task is not None and task.cancelling() > before:
            raise asyncio.CancelledError


async def run_uninterrupted(work: Awaitable[Result]) -> Result:
    """Await work that must not be interrupted. A cancellation is delayed until the work is done."""
    task = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.wait({task})
        if not task.cancelled():
            task.exception()  # mark the exception as retrieved
        raise
