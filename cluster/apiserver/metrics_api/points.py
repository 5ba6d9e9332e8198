"""
Computes resource usage from a kubelet's /metrics/resource. Two counter samples give a rate. Pure functions.

Source of the rules for which samples are used: kubernetes-sigs/metrics-server, pkg/scraper and pkg/storage.
"""

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from cluster.clock import monotonic

FRESH_SECONDS = 10.0
"""The minimum age of a container before its start time is used as its first sample."""
_LABEL = re.compile(r'\b(\w+)="((?:[^"\\]|\\.)*)"')
_NODE = {"node_cpu_usage_seconds_total": "cpu", "node_memory_working_set_bytes": "memory"}
_CONTAINER = {
    "container_cpu_usage_seconds_total": "cpu",
    "container_memory_working_set_bytes": "memory",
    "container_start_time_seconds": "start",
}
PodName = tuple[str, str]
"""Namespace and name."""


class Point(NamedTuple):
    """The counters at one point in time, in seconds and bytes."""

    at: float
    cpu: float
    memory: float
    start: float = 0.0


@dataclass(slots=True)
class Scrape:
    """The result of one scrape of a node."""

    node: Point | None = None
    pods: dict[PodName, dict[str, Point | None]] = field(default_factory=dict)
    """By Pod and container. The point is None if some of the container's counters are still missing."""


class Usage(NamedTuple):
    """`cpu` in nanocores and `memory` in bytes, for the `window` seconds before `at`."""

    cpu: int
    memory: int
    at: float
    window: float


class _Samples(dict[str, float]):
    """The samples of one node or container by measure. `at` is the time of the CPU sample."""


def read(text: str, now: float) -> Scrape:
    """
    Parse a scrape. Samples without a timestamp get `now`.

    Raises ValueError if the text is not in the Prometheus exposition format.
    """
    node = _Samples()
    containers: dict[tuple[str, str, str], _Samples] = {}
    for line in text.splitlines():
        if line.startswith(("node_", "container_")):
            name, brace, rest = line.partition("{")
            if not brace:
                name, _, rest = line.partition(" ")
                if (measure := _NODE.get(name)) is not None:
                    _add_sample(node, measure, rest, now)
            elif (measure := _CONTAINER.get(name)) is not None:
                label_text, _, values = rest.rpartition("}")
                labels = dict(_LABEL.findall(label_text))
                key = labels.get("namespace", ""), labels.get("pod", ""), labels.get("container", "")
                _add_sample(containers.setdefault(key, _Samples()), measure, values, now)
    scrape = Scrape(_point(node))
    for (namespace, pod, container), samples in containers.items():
        scrape.pods.setdefault((namespace, pod), {})[container] = _point(samples)
    return scrape


def _add_sample(samples: _Samples, measure: str, values: str, now: float) -> None:
    text, *timestamp = values.split()
    value = float(text)
    if not math.isfinite(value):
        raise ValueError(f"invalid sample value {text}")
    samples[measure] = value
    if measure == "cpu":
        samples["at"] = min(max(int(timestamp[0]) / 1000, 0.0), now) if timestamp else now


def _point(samples: _Samples) -> Point | None:
    """Return None if a counter is missing or zero. Anything that is running has nonzero usage."""
    if not samples.get("cpu") or not samples.get("memory"):
        return None
    return Point(samples["at"], samples["cpu"], samples["memory"], samples.get("start", 0.0))


def usage(last: Point | None, before: Point | None) -> Usage | None:
    """Return the usage between two points, or None if they span a restart or have the same time."""
    if last is None or before is None or last.at <= before.at or last.cpu < before.cpu or last.start > before.at:
        return None
    window = last.at - before.at
    return Usage(int((last.cpu - before.cpu) / window * 1e9), int(last.memory), last.at, window)


class NodePoints:
    """The last two points of a node and of each of its containers."""

    def __init__(self) -> None:
        self._last = Scrape()
        self.node: Usage | None = None
        self.pods: Mapping[PodName, Mapping[str, Usage]] = {}
        """The Pods that have usage for every container."""
        self.changed = monotonic()

    def usage_only(self) -> "NodePoints":
        """Return a copy without the points."""
        copy = NodePoints()
        copy.node, copy.pods = self.node, self.pods
        return copy

    def add(self, scrape: Scrape, fresh_for: float) -> None:
        """
        Add a scrape. For a container younger than `fresh_for` seconds, the start time serves as the previous point.
        """
        if scrape.node is None or self._last.node is None or scrape.node.at > self._last.node.at:
            self.node = usage(scrape.node, self._last.node)
        pods: dict[PodName, Mapping[str, Usage]] = {}
        for name, containers in scrape.pods.items():
            known, earlier = self._last.pods.get(name, {}), self.pods.get(name, {})
            usages: dict[str, Usage] = {}
            for container, point in containers.items():
                before = known.get(container)
                if point is not None and before is not None and point.at == before.at and container in earlier:
                    # the runtime has not updated its counters since the last scrape
                    usages[container] = earlier[container]
                    continue
                if point is not None and (before is None or before.at < point.start):
                    age = point.at - point.start
                    before = Point(point.start, 0.0, 0.0, point.start) if FRESH_SECONDS <= age < fresh_for else None
                if (used := usage(point, before)) is not None:
                    usages[container] = used
            if len(usages) == len(containers):
                pods[name] = usages
        self.pods = pods
        self._last = scrape
        self.changed = monotonic()

    def clear_usage(self) -> None:
        """Clear the node's usage until it is scraped successfully again."""
        self.node, self.pods = None, {}
        self.changed = monotonic()
