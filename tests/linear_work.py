"""Check that a function's CPU time grows linearly with its input, with a margin for a loaded machine."""

import gc
import time
from collections.abc import Callable

FACTOR = 16
RESOLUTION = 0.002  # seconds of CPU time; shorter measurements are noise


def assert_linear_work(prepare: Callable[[int], Callable[[], object]], size: int) -> None:
    """`prepare(n)` returns the work for input size n. At 16 times the size, quadratic work takes 256 times as long."""
    small = max(_cpu_seconds(prepare(size)), RESOLUTION)
    large = prepare(size * FACTOR)
    assert any(_cpu_seconds(large) < small * FACTOR * 5 for _ in range(3)), "the work grows faster than the input"


def _cpu_seconds(work: Callable[[], object]) -> float:
    gc.disable()
    try:
        began = time.thread_time()
        work()
        return time.thread_time() - began
    finally:
        gc.enable()
