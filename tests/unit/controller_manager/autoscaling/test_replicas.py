"""Replica calculation from metrics. The expected numbers are upstream's for the same Pods."""

import datetime as dt
from collections.abc import Sequence
from typing import Any

import pytest

from cluster.controller_manager.autoscaling.replicas import (
    MAX_REPLICAS,
    MetricError,
    Proposal,
    Sample,
    Tolerance,
    average_proposal,
    share_proposal,
    utilization_proposal,
    value_proposal,
)
from cluster.machinery.timestamps import format_time

NOW = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)
LONG_AGO = format_time(NOW - dt.timedelta(hours=1))
MISSING, UNREADY, PENDING, DELETED, FAILED = "missing", "unready", "pending", "deleted", "failed"


def pod(name: str, state: str = "", request: str = "1000m", **spec: Any) -> dict[str, Any]:
    """Return a Pod that started an hour ago. An unready one has never been ready."""
    ready = {"type": "Ready", "status": "False" if state == UNREADY else "True", "lastTransitionTime": LONG_AGO}
    phase = {PENDING: "Pending", FAILED: "Failed"}.get(state, "Running")
    requests = {"requests": {"cpu": request, "memory": request}} if request else {}
    return {
        "metadata": {"name": name, **({"deletionTimestamp": LONG_AGO} if state == DELETED else {})},
        "spec": {"containers": [{"name": "main", "resources": requests}], **spec},
        "status": {"phase": phase, "startTime": LONG_AGO, "conditions": [ready]},
    }


PodCase = int | str | tuple[int, str]


def world(*message: PodCase) -> tuple[list[dict[str, Any]], dict[str, Sample]]:
    """Return Pods and samples, one per argument: a usage, a state, or both."""
    pods, samples = [], {}
    for number, entry in enumerate(message):
        usage, state = entry if isinstance(entry, tuple) else (entry, "") if isinstance(entry, int) else (None, entry)
        pods.append(pod(f"pod-{number}", state))
        if usage is not None:
            samples[f"pod-{number}"] = Sample(usage, NOW)
    return pods, samples


@pytest.mark.parametrize(
    ("current", "said", "target", "wanted"),
    [
        (3, [300, 500, 700], 30, 5),
        (10, [550] * 10, 50, 10),
        (10, [560] * 10, 50, 12),
        (10, [440] * 10, 50, 9),
        (3, [559] * 3, 50, 3),
        (4, [400, 95, MISSING, MISSING], 100, 3),
        (3, [1000, 1000, MISSING], 50, 4),
        (4, [600, MISSING, MISSING, MISSING], 50, 4),
        (3, [(300, UNREADY), 500, 700], 30, 4),
        (5, [100, 100, 100, (100, UNREADY), (100, UNREADY)], 50, 1),
        (4, [900, 900, PENDING, PENDING], 50, 4),
        (3, [900, 900, 900, (900, DELETED)], 50, 6),
        (3, [900, 900, 900, (900, FAILED)], 50, 6),
        (4, [600, 600, 600, MISSING], 150, 3),
        (10, [600] * 12, 50, 15),
    ],
)
def test_utilization_of_cpu(current: int, said: Sequence[PodCase], target: int, wanted: int) -> None:
    assert utilization_proposal(current, target, "cpu", *world(*said), NOW).replicas == wanted


def test_tolerance_can_be_zero_in_one_direction() -> None:
    pods, samples = world(*[510] * 10)
    assert utilization_proposal(10, 50, "cpu", pods, samples, NOW, tolerance=Tolerance(0.1, 0.0)).replicas == 11
    assert utilization_proposal(10, 50, "cpu", pods, samples, NOW, tolerance=Tolerance(0.0, 0.1)).replicas == 10


def test_memory_of_unready_pods_is_counted() -> None:
    pods, samples = world(900, (900, UNREADY))
    assert utilization_proposal(2, 70, "memory", pods, samples, NOW) == Proposal(3, 900, 90)


def test_an_average_value() -> None:
    assert average_proposal(3, 500, "cpu", *world(700, 800, 900), NOW) == Proposal(5, 800)
    assert average_proposal(3, 500, "", *world(700, 800, (900, UNREADY)), NOW).replicas == 5
    # On scale-down, a Pod without metrics is assumed to use exactly the target.
    assert average_proposal(4, 500, "", *world(100, 100, MISSING, MISSING), NOW).replicas == 3


@pytest.mark.parametrize("said", [[100, 100, MISSING], [900, 900, MISSING], [900, 900, (5, UNREADY)]])
def test_assumed_usage_is_not_reported_as_measured(said: Sequence[PodCase]) -> None:
    assert average_proposal(3, 500, "cpu", *world(*said), NOW).average == said[0]
    assert utilization_proposal(3, 50, "cpu", *world(*said), NOW).average == said[0]


@pytest.mark.parametrize(
    ("said", "text"),
    [
        ([], "no pods returned by selector while calculating replica count"),
        ([(500, UNREADY), PENDING], r"did not receive metrics for targeted pods \(pods might be unready\)"),
        ([MISSING], r"did not receive metrics for targeted pods \(pods might be unready\)"),
    ],
)
def test_unusable_metrics_raise_an_error(said: Sequence[PodCase], text: str) -> None:
    with pytest.raises(MetricError, match=text):
        utilization_proposal(3, 50, "cpu", *world(*said), NOW)
    with pytest.raises(MetricError, match=text):
        average_proposal(3, 50, "cpu", *world(*said), NOW)


@pytest.mark.parametrize(
    ("age", "ready", "since", "counts"),
    [
        (100, "True", 100, True),
        (100, "True", 50, False),  # ready for less than the one-minute metric window
        (100, "False", 100, False),
        (400, "False", 395, False),  # has never been ready
        (400, "False", 100, True),  # was ready before, and may be overloaded
        (400, "True", 5, True),
    ],
)
def test_startup_cpu_is_ignored(age: int, ready: str, since: int, counts: bool) -> None:
    young = pod("pod-0")
    young["status"]["startTime"] = format_time(NOW - dt.timedelta(seconds=age))
    changed = format_time(NOW - dt.timedelta(seconds=since))
    young["status"]["conditions"] = [{"type": "Ready", "status": ready, "lastTransitionTime": changed}]
    other, samples = pod("pod-1"), {"pod-0": Sample(2000, NOW), "pod-1": Sample(500, NOW)}
    proposal = utilization_proposal(2, 50, "cpu", [young, other], samples, NOW)
    assert proposal.utilization == (125 if counts else 50)


def test_every_container_and_sidecar_needs_a_request() -> None:
    without = pod("web", request="")
    with pytest.raises(MetricError, match="missing request for cpu in container main of Pod web"):
        utilization_proposal(1, 50, "cpu", [without], {"web": Sample(5, NOW)}, NOW)
    sidecar = {"name": "mesh", "restartPolicy": "Always"}
    injected = pod("web", initContainers=[{"name": "once"}, sidecar])
    with pytest.raises(MetricError, match="missing request for cpu in container mesh of Pod web"):
        utilization_proposal(1, 50, "cpu", [injected], {"web": Sample(5, NOW)}, NOW)
    assert (
        utilization_proposal(1, 50, "cpu", [injected], {"web": Sample(900, NOW)}, NOW, container="main").replicas == 2
    )
    with pytest.raises(MetricError, match="container other not found in Pod web"):
        utilization_proposal(1, 50, "cpu", [injected], {"web": Sample(5, NOW)}, NOW, container="other")


def test_pod_level_requests_take_precedence() -> None:
    whole = pod("web", request="", resources={"requests": {"cpu": "2"}})
    assert utilization_proposal(1, 50, "cpu", [whole], {"web": Sample(2000, NOW)}, NOW) == Proposal(2, 2000, 100)
    with pytest.raises(MetricError, match="missing pod-level request for memory in Pod web"):
        utilization_proposal(1, 50, "memory", [whole], {"web": Sample(2000, NOW)}, NOW)


def test_object_and_external_metrics() -> None:
    pods, _ = world(0, 0, 0, (0, UNREADY))
    assert value_proposal(4, 100_000, 250_000, pods).replicas == 8
    assert value_proposal(4, 100_000, 105_000, pods).replicas == 4
    assert share_proposal(4, 30_000, 250_000) == Proposal(9, 62_500)
    assert share_proposal(4, 30_000, 120_000).replicas == 4
    assert value_proposal(1, 1, 2**70, pods).replicas == MAX_REPLICAS
    assert share_proposal(1, 1, 2**70) == Proposal(MAX_REPLICAS, 2**63 - 1)
    with pytest.raises(MetricError, match="unable to calculate ready pods: no pods returned"):
        value_proposal(4, 100, 1000, [])
