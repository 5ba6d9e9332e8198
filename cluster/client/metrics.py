"""
Counters, gauges and histograms, and their Prometheus text exposition.

Names and labels match upstream where upstream has the metric, so that existing dashboards work.
"""

import asyncio
import bisect
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from cluster import prometheus_text
from cluster.machinery.memo import MIB, Memo, metric_lines

DEFAULT_BUCKETS = (0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)  # seconds
_METRICS: "list[Metric]" = []


@dataclass(slots=True)
class _Series:
    value: float = 0
    """The value of a counter or gauge, or the sum of a histogram."""
    counts: list[int] = field(default_factory=list)
    """The observations in each bucket of a histogram."""


class Metric:
    kind = "untyped"

    def __init__(self, name: str, text: str, labels: Sequence[str] = ()) -> None:
        self.name, self.text, self.labels = name, text, tuple(labels)
        self._series: Memo[tuple[str, ...], _Series] = Memo("metric_series", 4 * MIB, expires=False)
        _METRICS.append(self)

    def _series_of(self, labels: tuple[str, ...], buckets: int = 0) -> _Series:
        return self._series.get(labels) or self._series.put(labels, _Series(0, [0] * buckets))

    def _label_dict(self, values: Sequence[str]) -> dict[str, str]:
        return dict(zip(self.labels, values, strict=True))

    def samples(self) -> list[str]:
        raise NotImplementedError


class Counter(Metric):
    kind = "counter"

    def inc(self, *labels: str, by: float = 1) -> None:
        self._series_of(labels).value += by

    def value(self, *labels: str) -> float:
        return (self._series.get(labels) or _Series()).value

    def samples(self) -> list[str]:
        return [
            prometheus_text.sample(self.name, self._label_dict(labels), series.value)
            for labels, series in self._series.entries()
        ]


class Gauge(Counter):
    kind = "gauge"

    def __init__(self, name: str, text: str, labels: Sequence[str] = ()) -> None:
        super().__init__(name, text, labels)
        self._functions: dict[tuple[str, ...], Callable[[], float]] = {}

    def set(self, value: float, *labels: str) -> None:
        self._series_of(labels).value = value

    def set_function(self, function: Callable[[], float], *labels: str) -> None:
        """Call `function` at each scrape to get the value."""
        self._functions[labels] = function

    def forget(self, *labels: str) -> None:
        """Remove the series with these labels."""
        self._functions.pop(labels, None)
        self._series.pop(labels)

    def samples(self) -> list[str]:
        for labels, function in self._functions.items():
            self.set(function(), *labels)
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

    def observe(self, value: float, *labels: str) -> None:
        series = self._series_of(labels, len(self._buckets) + 1)
        series.counts[bisect.bisect_left(self._buckets, value)] += 1
        series.value += value

    def samples(self) -> list[str]:
        lines: list[str] = []
        for labels, series in self._series.entries():
            lines += prometheus_text.histogram(
                self.name, self._label_dict(labels), self._buckets, series.counts, series.value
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
    metrics = (
        ("process_cpu_seconds_total", "counter", "CPU time of this process.", times.user + times.system),
        ("process_resident_memory_bytes", "gauge", "Resident memory size in bytes.", memory.rss),
        ("process_virtual_memory_bytes", "gauge", "Virtual memory size in bytes.", memory.vms),
        ("process_start_time_seconds", "gauge", "Process start time as a Unix timestamp.", process.create_time()),
        ("process_open_fds", "gauge", "Number of open file descriptors.", process.num_fds()),
        ("go_goroutines", "gauge", "Number of asyncio tasks.", tasks),
    )
    return [
        line
        for name, kind, text, value in metrics
        for line in prometheus_text.family(name, kind, [prometheus_text.sample(name, {}, value)], text)
    ]


def exposition() -> str:
    """Return all metrics of this process in the Prometheus text format 0.0.4."""
    lines = _process_metrics() + metric_lines()
    for metric in _METRICS:
        lines += prometheus_text.family(metric.name, metric.kind, metric.samples(), metric.text)
    return prometheus_text.page(lines)
