"""Periodically returns free memory to the operating system. Startup and large lists leave the heap fragmented."""

import asyncio
import ctypes
import gc
from collections.abc import Callable, Sequence

FIRST, INTERVAL = 5.0, 60.0
"""Seconds until the first run, and between runs."""
_M_ARENA_MAX = -8


def use_one_heap() -> None:
    """Make all threads allocate from the main heap, the only one that malloc_trim can shrink completely."""
    configure = getattr(ctypes.CDLL(None), "mallopt", None)
    if configure is not None:
        configure(_M_ARENA_MAX, 1)


async def run(sweeps: Sequence[Callable[[], None]]) -> None:
    """Release memory until cancelled. The `sweeps` evict unused cache entries."""
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    await asyncio.sleep(FIRST)
    # Objects created at startup are permanent, so exclude them from garbage collection.
    gc.collect()
    gc.freeze()
    while True:
        for sweep in sweeps:
            sweep()
        if trim is not None:  # not every C library has malloc_trim
            trim(0)
        await asyncio.sleep(INTERVAL)
