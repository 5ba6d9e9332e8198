"""Collect the problems of this node's volumes, for the Node's annotation and for a metric."""

from collections.abc import Callable, Iterable, Mapping

import msgspec

from cluster.api.storage.volume_problems import VolumeProblem, most_urgent_first
from cluster.client.metrics import Gauge

PROBLEM = Gauge(
    "hanse_volume_problem",
    "A problem of a local volume or of its disk; always 1.",
    ("reason", "level", "volume", "namespace", "persistentvolumeclaim"),
)

Source = Callable[[], Iterable[VolumeProblem]]
"""Returns the problems that it last found, without blocking."""


class VolumeReport:
    def __init__(self, sources: Iterable[Source], claims: Callable[[], Mapping[str, str]] = dict) -> None:
        """`claims` returns NAMESPACE/NAME by the name of the volume."""
        self._sources, self._claims = tuple(sources), claims
        self._series: set[tuple[str, ...]] = set()

    def collect(self) -> list[VolumeProblem]:
        """Return the current problems, and update the metric."""
        claims = self._claims()
        problems = most_urgent_first(
            msgspec.structs.replace(problem, claim=problem.claim or claims.get(problem.volume, ""))
            for source in self._sources
            for problem in source()
        )
        series = set(map(_labels, problems))
        for labels in self._series - series:
            PROBLEM.forget(*labels)
        for labels in series:
            PROBLEM.set(1, *labels)
        self._series = series
        return problems


def _labels(problem: VolumeProblem) -> tuple[str, ...]:
    namespace, _, claim = problem.claim.partition("/")
    return str(problem.reason), "critical" if problem.is_critical else "warning", problem.volume, namespace, claim
