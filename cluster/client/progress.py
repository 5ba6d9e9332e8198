"""Detects controllers that have work but make no progress, for health checks and metrics."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator

from cluster.client.metrics import Gauge

STUCK_SECONDS = 300.0
"""Several times the timeout of a request, so that a slow or restarting API server does not count."""

STUCK = Gauge("hanse_controller_stuck", "1 if the controller has made no progress for five minutes.", ("name",))

_tracked: dict[str, "Progress"] = {}


class Progress:
    """What one controller is waiting for. Times are those of the event loop."""

    def __init__(self) -> None:
        self._now = asyncio.get_running_loop().time
        self._running: dict[object, float] = {}
        self._unanswered: tuple[float, float] | None = None
        """The times of the first and the last of consecutive attempts that the API server did not serve."""

    @contextlib.contextmanager
    def working(self) -> Iterator[None]:
        """Mark a step that must end, such as a reconcile."""
        step = object()
        self._running[step] = self._now()
        try:
            yield
        finally:
            del self._running[step]

    def attempted(self, *, served: bool) -> None:
        """Record whether the API server served a reconcile's requests. Rejecting an object counts as serving."""
        now = self._now()
        self._unanswered = None if served else (self._unanswered[0] if self._unanswered else now, now)

    def elapsed(self) -> list[float]:
        """Return the age in seconds of each step in progress."""
        now = self._now()
        return [now - began for began in self._running.values()]

    def is_healthy(self) -> bool:
        first, last = self._unanswered or (0.0, 0.0)
        return max([last - first, *self.elapsed()]) < STUCK_SECONDS


@contextlib.contextmanager
def tracked(name: str) -> Iterator[Progress]:
    """Report a controller's progress under `name` while the block runs."""
    progress = _tracked[name] = Progress()
    STUCK.set_function(lambda: float(name in _tracked and not _tracked[name].is_healthy()), name)
    try:
        yield progress
    finally:
        if _tracked.get(name) is progress:
            del _tracked[name]


def checks() -> dict[str, Callable[[], bool]]:
    """Return a health check for each controller that is running in this process."""
    return {name: _tracked[name].is_healthy for name in sorted(_tracked)}
