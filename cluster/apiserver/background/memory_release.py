"""Periodically returns free memory to the operating system. Startup and large lists leave the heap fragmented."""

import asyncio
import ctypes
import gc
from collections.abc import Callable

FIRST, INTERVAL = 5.0, 60.0
"""Seconds until the first run, and between runs."""


async def run(sweep: Callable[[], None]) -> None:
    """Release memory until cancelled. `sweep` evicts unused cache entries."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    await asyncio.sleep(FIRST)
    # Objects created at startup are permanent, so exclude them from garbage collection.
    gc.collect()
    gc.freeze()
    while True:
        sweep()
        if trim is not None:  # not every C library has malloc_trim
            trim(0)
        await asyncio.sleep(INTERVAL)
