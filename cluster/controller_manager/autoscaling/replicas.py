"""
Compute replica counts from metric values. Pure.

Amounts are integer milli-units, so that rounding matches upstream.
Source: kube-controller-manager, pkg/controller/podautoscaler (replica_calculator.go, metrics/utilization.go).
"""

import datetime as dt
import math
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from cluster.api.quota import pod_amounts
from cluster.controller_manager.pods import condition, is_sidecar, phase
from cluster.machinery.objects import Object, is_ready
from cluster.machinery.quantity import Quantity
from cluster.machinery.timestamps import parse_time

MAX_REPLICAS = 2**31 - 1
"""Replica counts are 32-bit integers."""
_MAX_USAGE = 2**63 - 1
_NO_PODS = "no pods returned by selector while calculating replica count"


class MetricError(Exception):
    """A metric cannot produce a replica count. `kubectl describe hpa` shows the message."""


class Sample(NamedTuple):
    """A Pod's usage during the `window` seconds before `at`."""

    value: int
    at: dt.datetime
    window: float = 60.0


Samples = Mapping[str, Sample]
"""Samples by Pod name."""


class Tolerance(NamedTuple):
    """How far the usage ratio may deviate from 1 without scaling."""

    down: float = 0.1
    up: float = 0.1

    def covers(self, ratio: float) -> bool:
        return 1.0 - self.down <= ratio <= 1.0 + self.up


class Startup(NamedTuple):
    """Periods, in seconds, during which a new Pod's CPU usage is ignored."""

    cpu_initialization: float = 300.0
    readiness_delay: float = 30.0


_TOLERANCE, _STARTUP = Tolerance(), Startup()


class Proposal(NamedTuple):
    replicas: int
    average: int
    """Average usage per Pod."""
    utilization: int | None = None
    """Percent of the request."""


class _Groups(NamedTuple):
    ready: int
    unready: frozenset[str]
    missing: frozenset[str]
    ignored: frozenset[str]


def utilization_proposal(
    current: int,
    target: int,
    resource: str,
    pods: Sequence[Object],
    samples: Samples,
    now: dt.datetime,
    *,
    container: str = "",
    tolerance: Tolerance = _TOLERANCE,
    startup: Startup = _STARTUP,
) -> Proposal:
    """Propose replicas for a utilization target, optionally of one `container` per Pod. Raises MetricError."""
    groups = _group_pods(pods, samples, resource, now, startup)
    values = _usable_samples(samples, groups)
    wanted = {pod["metadata"]["name"]: _request(pod, container, resource) for pod in pods}

    def measure(values: Mapping[str, int]) -> tuple[float, int, int]:
        known = [name for name in values if name in wanted]
        used, requested = sum(values[name] for name in known), sum(wanted[name] for name in known)
        if not requested:
            raise MetricError("no metrics returned matched known pods")
        percent = used * 100 // requested
        return percent / target, percent, used // len(known)

    ratio, percent, average = measure(values)
    fallback_percent = max(100, target)  # when scaling down, assume that a Pod without metrics is fully utilized
    replicas = _adjust_for_missing_pods(
        current,
        values,
        groups,
        ratio,
        lambda v: measure(v)[0],
        lambda name: wanted[name] * fallback_percent // 100,
        tolerance,
    )
    return Proposal(replicas, average, percent)


def average_proposal(
    current: int,
    target: int,
    resource: str,
    pods: Sequence[Object],
    samples: Samples,
    now: dt.datetime,
    *,
    tolerance: Tolerance = _TOLERANCE,
    startup: Startup = _STARTUP,
) -> Proposal:
    """Propose replicas for a per-Pod average target. `resource` is "" for custom metrics. Raises MetricError."""
    groups = _group_pods(pods, samples, resource, now, startup)
    values = _usable_samples(samples, groups)

    def measure(values: Mapping[str, int]) -> float:
        return sum(values.values()) // len(values) / target

    replicas = _adjust_for_missing_pods(current, values, groups, measure(values), measure, lambda _: target, tolerance)
    return Proposal(replicas, sum(values.values()) // len(values))


def value_proposal(
    current: int, target: int, usage: int, pods: Sequence[Object], tolerance: Tolerance = _TOLERANCE
) -> Proposal:
    """Propose replicas for a single value, such as a queue length. Raises MetricError."""
    usage = min(usage, _MAX_USAGE)
    ratio = usage / target
    if not current:
        return Proposal(_round_up(ratio), usage)
    if tolerance.covers(ratio):
        return Proposal(current, usage)
    if not pods:
        raise MetricError(f"unable to calculate ready pods: {_NO_PODS}")
    ready = sum(phase(pod) == "Running" and is_ready(pod) for pod in pods)
    return Proposal(_round_up(ratio * ready), usage)


def share_proposal(replicas: int, target: int, usage: int, tolerance: Tolerance = _TOLERANCE) -> Proposal:
    """Propose replicas for a single value with a per-Pod average target. `replicas` is the current count."""
    usage = min(usage, _MAX_USAGE)
    if not replicas:
        return Proposal(_round_up(usage / target), usage)
    wanted = replicas if tolerance.covers(usage / (target * replicas)) else _round_up(usage / target)
    return Proposal(wanted, min(math.ceil(usage / replicas), _MAX_USAGE))


def _round_up(replicas: float) -> int:
    return min(math.ceil(replicas), MAX_REPLICAS)


def _adjust_for_missing_pods(
    current: int,
    measured: Mapping[str, int],
    groups: _Groups,
    ratio: float,
    measure: Callable[[Mapping[str, int]], float],
    busy: Callable[[str], int],
    tolerance: Tolerance,
) -> int:
    """Return the replica count. Missing and unready Pods dampen a change but never reverse it."""
    unready_count = bool(groups.unready) and ratio > 1.0
    if not unready_count and not groups.missing:
        return current if tolerance.covers(ratio) else _round_up(ratio * groups.ready)
    values = dict(measured)
    if ratio != 1.0:
        values |= {name: busy(name) if ratio < 1.0 else 0 for name in groups.missing}
    if unready_count:
        values |= dict.fromkeys(groups.unready, 0)
    filled = measure(values)
    if tolerance.covers(filled) or (ratio < 1.0 < filled) or (filled < 1.0 < ratio):
        return current
    wanted = _round_up(filled * len(values))
    turned = (filled < 1.0 and wanted > current) or (filled > 1.0 and wanted < current)
    return current if turned else wanted


def _usable_samples(samples: Samples, groups: _Groups) -> dict[str, int]:
    values = {
        name: sample.value
        for name, sample in samples.items()
        if name not in groups.ignored and name not in groups.unready
    }
    if not values:
        raise MetricError("did not receive metrics for targeted pods (pods might be unready)")
    return values


def _group_pods(pods: Sequence[Object], samples: Samples, resource: str, now: dt.datetime, startup: Startup) -> _Groups:
    if not pods:
        raise MetricError(_NO_PODS)
    ready = 0
    unready, missing, ignored = set(), set(), set()
    for pod in pods:
        name = pod["metadata"]["name"]
        if pod["metadata"].get("deletionTimestamp") or phase(pod) == "Failed":
            ignored.add(name)
        elif phase(pod) == "Pending":
            unready.add(name)
        elif name not in samples:
            missing.add(name)
        elif resource == "cpu" and _is_starting(pod, samples[name], now, startup):
            unready.add(name)
        else:
            ready += 1
    return _Groups(ready, frozenset(unready), frozenset(missing), frozenset(ignored))


def _is_starting(pod: Object, sample: Sample, now: dt.datetime, startup: Startup) -> bool:
    """Return whether the Pod's CPU sample reflects startup rather than load."""
    message, began = condition(pod, "Ready"), (pod.get("status") or {}).get("startTime")
    if message is None or not began:
        return True
    start = parse_time(began)
    changed = parse_time(message["lastTransitionTime"]) if message.get("lastTransitionTime") else start
    is_unready = message["status"] == "False"
    if start + dt.timedelta(seconds=startup.cpu_initialization) > now:
        return is_unready or sample.at < changed + dt.timedelta(seconds=sample.window)
    return is_unready and start + dt.timedelta(seconds=startup.readiness_delay) > changed


def _request(pod: Object, container: str, resource: str) -> int:
    """Return the Pod's request for a resource. Raises MetricError if it has none."""
    spec, name = pod["spec"], pod["metadata"]["name"]
    if not container and _is_set_for_pod(spec):
        amount = pod_amounts(spec, "requests").get(resource)
        if amount is None:
            raise MetricError(f"missing pod-level request for {resource} in Pod {name}")
        return amount.milli
    containers = [*spec["containers"], *(entry for entry in spec.get("initContainers") or () if is_sidecar(entry))]
    if container:
        containers = [entry for entry in containers if entry["name"] == container]
        if not containers:
            raise MetricError(f"container {container} not found in Pod {name}")
    total = 0
    for measured in containers:
        requests = (measured.get("resources") or {}).get("requests") or {}
        if resource not in requests:
            raise MetricError(f"missing request for {resource} in container {measured['name']} of Pod {name}")
        total += Quantity.parse(requests[resource]).milli
    return total


def _is_set_for_pod(spec: Object) -> bool:
    """Return whether the Pod has Pod-level requests, which take precedence over its containers' requests."""
    requests = (spec.get("resources") or {}).get("requests") or {}
    return any(name in ("cpu", "memory") or name.startswith("hugepages-") for name in requests)
