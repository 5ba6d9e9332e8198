"""
Keep systemd from killing a service that is still starting on a slow host.

Loading modules is most of a start, so each import is a sign of progress, and their duration shows how slow the host is.
"""

import contextlib
import os
import sys

from cluster.clock import monotonic
from cluster.process import systemd

__all__ = ["report_start_progress"]  # the launchers of a release call it

INTERVAL = 5.0  # seconds between requests; a start on ordinary hardware needs none
MIN_EXTENSION, MAX_EXTENSION = 120.0, 1200.0  # seconds
_REMAINING_WORK = 10
"""The time that the rest of a start may take, including waits for other services, relative to the time so far."""


class StartProgress:
    """An entry of `sys.meta_path` that only observes imports."""

    def __init__(self) -> None:
        self._process = os.getpid()
        self._began = self._reported = monotonic()

    def find_spec(self, *_: object) -> None:
        now = monotonic()
        if now - self._reported >= INTERVAL and not systemd.READY.is_set() and os.getpid() == self._process:
            self._reported = now
            seconds = min(max(_REMAINING_WORK * (now - self._began), MIN_EXTENSION), MAX_EXTENSION)
            with contextlib.suppress(OSError):  # the import must succeed, and `notify_ready` reports the same error
                systemd.notify(f"EXTEND_TIMEOUT_USEC={seconds * 1e6:.0f}")


def report_start_progress() -> None:
    """Call this before the service is imported."""
    sys.meta_path.insert(0, StartProgress())
