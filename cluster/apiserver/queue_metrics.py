"""The standard workqueue metrics for controllers that run inside the apiserver."""

import time
from bisect import bisect_left

_BUCKETS = (0.001, 0.01, 0.1, 1.0, 10.0)


class QueueMetrics:
    """Metrics for a queue with at most one item, which signals pending work."""

    def __init__(self, name: str) -> None:
        self._label = f'name="{name}"'
        self._since = 0.0
        """The time when the pending item was added; 0 if the queue is empty."""
        self._adds = 0
        self._waits = [0] * (len(_BUCKETS) + 1)
        self._waited = 0.0

    def add(self) -> None:
        if not self._since:
            self._since = time.monotonic()
            self._adds += 1

    def take(self) -> None:
        if self._since:
            waited, self._since = time.monotonic() - self._since, 0.0
            self._waits[bisect_left(_BUCKETS, waited)] += 1
            self._waited += waited

    def lines(self) -> list[str]:
        """Return the metrics in the Prometheus text format."""
        name, total, buckets = "workqueue_queue_duration_seconds", 0, []
        for bound, count in zip((*(f"{one:g}" for one in _BUCKETS), "+Inf"), self._waits, strict=True):
            total += count
            buckets.append(f'{name}_bucket{{{self._label},le="{bound}"}} {total}')
        return [
            "# TYPE workqueue_adds_total counter",
            f"workqueue_adds_total{{{self._label}}} {self._adds}",
            "# TYPE workqueue_depth gauge",
            f"workqueue_depth{{{self._label}}} {int(bool(self._since))}",
            f"# TYPE {name} histogram",
            *buckets,
            f"{name}_sum{{{self._label}}} {self._waited:.6f}",
            f"{name}_count{{{self._label}}} {total}",
        ]
