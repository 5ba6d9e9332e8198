"""The /metrics endpoint, in the Prometheus text format and with upstream's metric names."""

import asyncio
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping

from cluster import prometheus_text
from cluster.apiserver.router import Route

_BUCKETS = (0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0)
_FEW_BUCKETS = frozenset({0.1, 1.0, 5.0, 30.0})
"""Fewer buckets for the histogram that dashboards rarely use. Each bucket is one series per resource and verb."""
Labels = tuple[str, str, str, str, str, str]
_VERBS = {"create": "POST", "update": "PUT"}
"""The verbs that upstream labels with the HTTP method."""


class Durations:
    """A histogram."""

    __slots__ = ("buckets", "sum")

    def __init__(self) -> None:
        self.buckets = [0] * (len(_BUCKETS) + 1)
        self.sum = 0.0

    def add(self, seconds: float) -> None:
        self.buckets[bisect_left(_BUCKETS, seconds)] += 1
        self.sum += seconds


class RequestMetrics:
    """Counts requests and their durations. Watches are counted and not timed."""

    def __init__(self, gauges: Mapping[str, float] | None = None) -> None:
        """`gauges` holds additional gauges by name and labels. It is read on every scrape."""
        self._more = {} if gauges is None else gauges
        self._totals: dict[tuple[Labels, int], int] = defaultdict(int)
        self._durations: dict[Labels, Durations] = {}
        self.gauges: dict[str, float] = {}
        self.others: list[Callable[[], list[str]]] = []
        """Callbacks that return the metric lines of other components."""
        self.counters: Callable[[], Mapping[str, float]] | None = None
        """A callback that returns additional counters on every scrape."""
        self.lines: list[Callable[[], list[str]]] = []
        """Callbacks that return additional lines on every scrape."""

    def count(self, found: Route, status: int, seconds: float) -> None:
        labels = _labels(found)
        self._totals[labels, status] += 1
        if found.verb != "watch":
            self.durations(labels).add(seconds)

    def durations(self, labels: Labels) -> "Durations":
        known = self._durations.get(labels)
        if known is None:
            known = self._durations[labels] = Durations()
        return known

    def counter(self, found: Route, status: int) -> Callable[[float], None]:
        """Return a faster form of `count` for one route and status, which looks up the series only once."""
        labels = _labels(found)
        key, totals, add = (labels, status), self._totals, self.durations(labels).add

        def count(seconds: float) -> None:
            totals[key] += 1
            add(seconds)

        return count

    def render(self) -> str:
        import psutil  # imported lazily to keep startup fast

        name = "apiserver_request_total"
        totals = [
            prometheus_text.sample(name, {**_label_dict(labels), "code": str(status)}, total)
            for (labels, status), total in self._totals.items()
        ]
        lines = prometheus_text.family(name, "counter", totals)
        # Service level objectives are based on the second histogram.
        for name, only in (
            ("apiserver_request_duration_seconds", _FEW_BUCKETS),
            ("apiserver_request_sli_duration_seconds", None),
        ):
            lines += prometheus_text.family(name, "histogram", ())
            for labels, durations in self._durations.items():
                lines += prometheus_text.histogram(
                    name, _label_dict(labels), _BUCKETS, durations.buckets, durations.sum, only
                )
        process = psutil.Process()
        times = process.cpu_times()
        counters = {
            **(self.counters() if self.counters else {}),
            "process_cpu_seconds_total": times.user + times.system,
        }
        gauges = {
            **self.gauges,
            **dict(sorted(self._more.items())),
            "process_resident_memory_bytes": process.memory_info().rss,
            "process_start_time_seconds": process.create_time(),
            "process_open_fds": process.num_fds(),
            "go_goroutines": len(asyncio.all_tasks()),
        }
        lines += [*_families(counters, "counter"), *_families(gauges, "gauge")]
        for source in (*self.others, *self.lines):
            lines += source()
        return prometheus_text.page(lines)


def _families(values: Mapping[str, float], kind: str) -> Iterator[str]:
    """Group values by metric name. The keys are series, that is, names that may include labels."""
    samples: dict[str, list[str]] = {}
    for series, value in values.items():
        samples.setdefault(series.partition("{")[0], []).append(prometheus_text.sample(series, {}, value))
    for name, lines in samples.items():
        yield from prometheus_text.family(name, kind, lines)


def _labels(found: Route) -> Labels:
    scope = ""
    if found.resource:
        one = found.name or found.verb == "create"
        scope = "resource" if one else "namespace" if found.namespace else "cluster"
    verb = _VERBS.get(found.verb, found.verb.upper())
    return verb, found.group, found.version, found.resource, found.subresource, scope


def _label_dict(labels: Labels) -> dict[str, str]:
    return dict(zip(("verb", "group", "version", "resource", "subresource", "scope"), labels, strict=True))
