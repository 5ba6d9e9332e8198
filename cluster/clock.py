"""
The clock of all services and commands. `make lint` rejects other ways to read the time.

Each function looks up its source when it is called. A test that replaces `time.time` and `time.monotonic` therefore
controls the whole product, including functions that were bound as default arguments. CPU time (`time.perf_counter`)
and times that are compared with those of the kernel or the container runtime (`time.time_ns`) are always real.
"""

import datetime
import sys
import time


def monotonic() -> float:
    """Return seconds on a clock that never goes back. Use it for deadlines and durations."""
    return time.monotonic()


def boot_time() -> float:
    """Return the seconds since the machine has started, including those for which it was suspended."""
    if sys.platform != "linux":
        raise OSError("only Linux has a clock that counts from the start of the machine")
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def unix_time() -> float:
    """Return the seconds since 1970 on the wall clock."""
    return time.time()


def utc_now() -> datetime.datetime:
    return datetime.datetime.fromtimestamp(time.time(), datetime.UTC)
