"""Checks the growth of CPU time, which unlike the wall clock hardly depends on the machine's load."""

import gc
import time
from collections.abc import Callable

_RESOLUTION = 0.0005
"""Seconds. Shorter measurements are dominated by noise."""


def cpu_seconds(work: Callable[[], object]) -> float:
    enabled = gc.isenabled()
    gc.disable()
    try:
        began = time.thread_time()
        work()
        return time.thread_time() - began
    finally:
        if enabled:
            gc.enable()


def grows_linearly(prepare: Callable[[int], Callable[[], object]], size: int) -> bool:
    """
    Return whether input of 16 times the size costs less than 80 times as much. Quadratic work costs 256 times as much.

    The small input is measured once, because a cache may answer a repetition. Noise only ever adds time, so the best
    of several measurements of the large input counts.
    """
    small = max(cpu_seconds(prepare(size)), _RESOLUTION)
    return any(cpu_seconds(prepare(16 * size)) < 80 * small for _ in range(3))
