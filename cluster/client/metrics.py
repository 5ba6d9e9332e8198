"""
Counters, gauges and histograms, and their Prometheus text exposition.

Names and labels match upstream where upstream has the metric, so that existing dashboards work.
"""

import asyncio
import bisect
from collections.abc import Callable, Sequence

from cluster import prometheus_text
from cluster.machinery import memo

DEFAULT_BUCKETS = (0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)  # seconds
_METRICS: "list[Metric]" = []


class Metric:
    kind = "untyped"

    def __init__(self, name: str, text: str, labels: Sequence[str] = ()) -> None:
        self.name, self.text, self.labels = name, text, tuple(labels)
        _METRICS.append(self)

    def _label_dict(self, values: Sequence[str]) -> dict[str, str]:
        return dict(zip(self.labels, values, strict=True))

    def samples(self) -> list[str]:
        raise NotImplementedError


class Counter(Metric):
    kind = "counter"

    def __init__(self, name: str, text: str, labels: Sequence[str] = ()) -> None:
        super().__init__(name, text, labels)
        self._values: dict[tuple[str, ...], float] = {}

    def inc(self, *labels: str, by: float = 1) -> None:
        self._values[labels] = self._values.get(labels, 0) + by

    def value(self, *labels: str) -> float:
        return self._values.get(labels, 0)

    def samples(self) -> list[str]:
        return [
            prometheus_text.sample(self.name, self._label_dict(labels), value) for labels, value in self._values.items()
        ]


class Gauge(Counter):
    kind = "gauge"

    def __init__(self, name: str, text: str, labels: Sequence[str] = ()) -> None:
        super().__init__(name, text, labels)
        self._functions: dict[tuple[str, ...], Callable[[], float]] = {}

    def set(self, value: float, *labels: str) -> None:
        self._values[labels] = value

    def set_function(self, function: Callable[[], float], *labels: str) -> None:
        """Call `function` at each scrape to get the value."""
        self._functions[labels] = function

    def forget(self, *labels: str) -> None:
        """Remove the series with these labels."""
        self._functions.pop(labels, None)
        self._values.pop(labels, None)

    def samples(self) -> list[str]:
        for labels, function in self._functions.items():
            self._values[labels] = function()
        return super().samples()


class CountedElsewhere(Gauge):
    """A counter whose value is read from a function at each scrape."""

    kind = "counter"


class Histogram(Metric):
    kind = "histogram"

    def __init__(
        self, name: str, text: str, labels: Sequence[str] = (), buckets: Sequence[float] = DEFAULT_BUCKETS
    ) -> None:
        super().__init__(name, text, labels)
        self._buckets = tuple(buckets)
        self._counts: dict[tuple[str, ...], list[int]] = {}
        self._sums: dict[tuple[str, ...], float] = {}

    def observe(self, value: float, *labels: str) -> None:
        counts = self._counts.get(labels)
        if counts is None:
            counts = self._counts[labels] = [0] * (len(self._buckets) + 1)
            self._sums[labels] = 0.0
        counts[bisect.bisect_left(self._buckets, value)] += 1
        self._sums[labels] += value

    def samples(self) -> list[str]:
        lines: list[str] = []
        for labels, counts in self._counts.items():
            lines += prometheus_text.histogram(
                self.name, self._label_dict(labels), self._buckets, counts, self._sums[labels]
            )
        return lines


def _process_metrics() -> list[str]:
    """Return the process metrics that every service exports. asyncio tasks are reported as goroutines."""
    import psutil  # imported lazily to keep startup fast

    process = psutil.Process()
    times, memory = process.cpu_times(), process.memory_info()
    try:
        tasks = len(asyncio.all_tasks())
    except RuntimeError:  # no running event loop
        tasks = 0
    found = (
        ("process_cpu_seconds_total", "counter", "CPU time of this process.", times.user + times.system),
        ("process_resident_memory_bytes", "gauge", "Resident memory size in bytes.", memory.rss),
        ("process_virtual_memory_bytes", "gauge", "Virtual memory size in bytes.", memory.vms),
        ("process_start_time_seconds", "gauge", "Process start time as a Unix timestamp.", process.create_time()),
        ("process_open_fds", "gauge", "Number of open file descriptors.", process.num_fds()),
        ("go_goroutines", "gauge", "Number of asyncio tasks.", tasks),
    )
    return [
        line
        for name, kind, text, value in found
        for line in prometheus_text.family(name, kind, [prometheus_text.sample(name, {}, value)], text)
    ]


def exposition() -> str:
    """Return all metrics of this process in the Prometheus text format 0.0.4."""
    lines = _process_metrics() + memo.metric_lines()
    for metric in _METRICS:
        lines += prometheus_text.family(metric.name, metric.kind, metric.samples(), metric.text)
    return prometheus_text.page(lines)
