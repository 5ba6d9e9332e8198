"""/metrics/probes: the results and durations of probes. The series of a pod end with its worker, as upstream's do."""

import bisect
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field

from cluster import prometheus_text
from cluster.client.metrics import DEFAULT_BUCKETS
from cluster.machinery.objects import Object

_TOTAL, _DURATION = "prober_probe_total", "prober_probe_duration_seconds"
_RESULTS = {True: "successful", False: "failed", None: "unknown"}


@dataclass(slots=True)
class ProbeCounts:
    """The runs of one probe of one container."""

    results: Counter[str] = field(default_factory=Counter)
    buckets: list[int] = field(default_factory=lambda: [0] * (len(DEFAULT_BUCKETS) + 1))
    seconds: float = 0.0

    def add(self, result: bool | None, seconds: float) -> None:
        self.results[_RESULTS[result]] += 1
        self.buckets[bisect.bisect_left(DEFAULT_BUCKETS, seconds)] += 1
        self.seconds += seconds


def probe_page(pods: Iterable[tuple[Object, dict[tuple[str, str], ProbeCounts]]]) -> str:
    """Render the page from each pod's counts by container name and probe type."""
    totals: list[str] = []
    durations: dict[tuple[str, ...], list[str]] = {}
    for pod, probes in pods:
        metadata = pod["metadata"]
        for (container, kind), counts in probes.items():
            labels = {
                "container": container,
                "namespace": metadata["namespace"],
                "pod": metadata["name"],
                "probe_type": kind,
            }
            for result, count in counts.results.items():
                totals.append(
                    prometheus_text.sample(_TOTAL, labels | {"pod_uid": metadata["uid"], "result": result}, count)
                )
            # These series have no UID, so a pod that replaces one with the same name takes them over.
            lines = prometheus_text.histogram(_DURATION, labels, DEFAULT_BUCKETS, counts.buckets, counts.seconds)
            durations[tuple(labels.values())] = list(lines)
    samples = [line for lines in durations.values() for line in lines]
    return prometheus_text.page(
        [
            *prometheus_text.family(_TOTAL, "counter", totals, "Startup, liveness and readiness probes by result."),
            *prometheus_text.family(_DURATION, "histogram", samples, "Duration of a probe in seconds."),
        ]
    )
