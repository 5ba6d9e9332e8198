"""The /metrics endpoint, in the Prometheus text format and with upstream's metric names."""

import asyncio
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Mapping

from cluster.apiserver.router import Route

_BUCKETS = (0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0)
_FEW_BUCKETS = frozenset({"0.1", "1", "5", "30", "+Inf"})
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

    def lines(self, name: str, label_text: str, bounds: Container[str] | None = None) -> list[str]:
        """Render the histogram. `label_text` has the labels; `bounds` selects the buckets (default: all)."""
        running, found = 0, []
        for bound, number in zip((*(f"{one:g}" for one in _BUCKETS), "+Inf"), self.buckets, strict=True):
            running += number
            if bounds is None or bound in bounds:
                found.append(f'{name}_bucket{{{label_text},le="{bound}"}} {running}')
        return [*found, f"{name}_sum{{{label_text}}} {self.sum:.6f}", f"{name}_count{{{label_text}}} {running}"]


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
        self.figures: Callable[[], Mapping[str, float]] | None = None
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
        lines = [*_head("apiserver_request_total", "counter")]
        for (labels, status), total in self._totals.items():
            lines.append(f'apiserver_request_total{{{_format_labels(labels)},code="{status}"}} {total}')
        # The second histogram is the one used for SLOs.
        for name, bounds in (
            ("apiserver_request_duration_seconds", _FEW_BUCKETS),
            ("apiserver_request_sli_duration_seconds", None),
        ):
            lines += _head(name, "histogram")
            for labels, durations in self._durations.items():
                lines += durations.lines(name, _format_labels(labels), bounds)
        for other in self.others:
            lines += _with_help(other())
        import psutil  # imported lazily to keep startup fast

        process = psutil.Process()
        times = process.cpu_times()
        gauges = {
            **self.gauges,
            **dict(sorted(self._more.items())),
            "process_resident_memory_bytes": process.memory_info().rss,
            "process_start_time_seconds": process.create_time(),
            "process_open_fds": process.num_fds(),
            "go_goroutines": len(asyncio.all_tasks()),
        }
        previous_name = ""
        for name, value in (self.figures() if self.figures is not None else {}).items():
            lines += [*_head(name, "counter"), f"{name} {value:g}"]
        for name, value in gauges.items():
            bare = name.partition("{")[0]
            lines += [f"{name} {value}"] if bare == previous_name else [*_head(bare, "gauge"), f"{name} {value}"]
            previous_name = bare
        name = "process_cpu_seconds_total"
        lines += [*_head(name, "counter"), f"{name} {times.user + times.system}"]
        for more in self.lines:
            lines += _with_help(more())
        return "\n".join(lines) + "\n"


def _head(name: str, kind: str) -> tuple[str, str]:
    return f"# HELP {name} {name.replace('_', ' ').capitalize()}.", f"# TYPE {name} {kind}"


def _with_help(lines: Iterable[str]) -> Iterator[str]:
    """Add a HELP line to each metric that lacks one, as Prometheus's linter requires."""
    before = ""
    for line in lines:
        if line.startswith("# TYPE ") and not before.startswith("# HELP "):
            yield _head(*line.split()[2:4])[0]
        yield line
        before = line


def _labels(found: Route) -> Labels:
    scope = ""
    if found.resource:
        one = found.name or found.verb == "create"
        scope = "resource" if one else "namespace" if found.namespace else "cluster"
    verb = _VERBS.get(found.verb, found.verb.upper())
    return verb, found.group, found.version, found.resource, found.subresource, scope


def _format_labels(labels: Labels) -> str:
    names = ("verb", "group", "version", "resource", "subresource", "scope")
    return ",".join(f'{name}="{value}"' for name, value in zip(names, labels, strict=True))
