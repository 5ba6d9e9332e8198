"""The standard workqueue metrics for controllers that run inside the apiserver."""

from bisect import bisect_left

from cluster import prometheus_text
from cluster.clock import monotonic

_BUCKETS = (0.001, 0.01, 0.1, 1.0, 10.0)


class QueueMetrics:
    """Metrics for a queue with at most one item, which signals pending work."""

    def __init__(self, name: str) -> None:
        self._labels = {"name": name}
        self._since = 0.0
        """The time when the pending item was added; 0 if the queue is empty."""
        self._adds = 0
        self._waits = [0] * (len(_BUCKETS) + 1)
        self._waited = 0.0

    def add(self) -> None:
        if not self._since:
            self._since = monotonic()
            self._adds += 1

    def take(self) -> None:
        if self._since:
            waited, self._since = monotonic() - self._since, 0.0
            self._waits[bisect_left(_BUCKETS, waited)] += 1
            self._waited += waited

    def lines(self) -> list[str]:
        """Return the lines for /metrics."""
        adds, depth, duration = "workqueue_adds_total", "workqueue_depth", "workqueue_queue_duration_seconds"
        buckets = prometheus_text.histogram(duration, self._labels, _BUCKETS, self._waits, self._waited)
        return [
            *prometheus_text.family(adds, "counter", [prometheus_text.sample(adds, self._labels, self._adds)]),
            *prometheus_text.family(depth, "gauge", [prometheus_text.sample(depth, self._labels, bool(self._since))]),
            *prometheus_text.family(duration, "histogram", buckets),
        ]
