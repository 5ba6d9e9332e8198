"""Tests in-flight limits, draining and request metrics."""

import pytest

from cluster.apiserver.in_flight import InFlight
from cluster.apiserver.non_resource.metrics import RequestMetrics
from cluster.apiserver.requests import ANONYMOUS, Attributes
from cluster.apiserver.router import route
from cluster.machinery.status_errors import TooManyRequests


def attributes_for(verb: str) -> Attributes:
    return Attributes(ANONYMOUS, verb, resource="pods")


async def test_reads_and_writes_have_separate_limits() -> None:
    in_flight = InFlight(RequestMetrics(), max_reads=1, max_writes=1)
    slot = await in_flight.enter(attributes_for("get"), 1.0)
    assert in_flight.try_enter_read(None, 1) is None
    with pytest.raises(TooManyRequests):
        await in_flight.enter(attributes_for("list"), 1.0)
    await in_flight.enter(attributes_for("create"), 1.0)
    slot.leave()
    slot.leave()  # idempotent
    assert in_flight.try_enter_read(None, 1) is not None
    assert in_flight.try_enter_read(None, 1) is None


async def test_drain_waits_for_running_and_new_requests() -> None:
    in_flight = InFlight(RequestMetrics(), max_reads=2, max_writes=2)
    first = await in_flight.enter(attributes_for("get"), 1.0)
    in_flight.draining = True
    assert not await in_flight.drained(0.01)
    second = await in_flight.enter(attributes_for("create"), 1.0)
    first.leave()
    assert not await in_flight.drained(0.01)
    second.leave()
    assert await in_flight.drained(0.01)


async def test_ended_and_ended_with_record_the_same_metrics() -> None:
    target = route("GET", "/api/v1/nodes/a", "")
    first, other = RequestMetrics(), RequestMetrics()
    InFlight(first, 1, 1).ended(target, 200, 0.01)
    InFlight(other, 1, 1).ended_with(target, 200)(0.01)

    def reported(metrics: RequestMetrics) -> list[str]:
        return [line for line in metrics.render().splitlines() if line.startswith("apiserver_request")]

    assert reported(first) == reported(other)
    assert any("apiserver_request_total" in line for line in reported(first))


async def test_sli_histogram_has_all_buckets_and_duration_histogram_has_few() -> None:
    metrics = RequestMetrics()
    metrics.count(route("GET", "/api/v1/nodes/a", ""), 200, 0.3)
    lines = metrics.render().splitlines()

    def buckets(name: str) -> list[str]:
        return [line.partition('le="')[2] for line in lines if line.startswith(f"{name}_bucket")]

    levels = buckets("apiserver_request_sli_duration_seconds")
    assert {'1"} 1', '5"} 1', '30"} 1', '+Inf"} 1'} <= set(levels)
    assert len(levels) == 15
    assert buckets("apiserver_request_duration_seconds") == ['0.1"} 0', '1"} 1', '5"} 1', '30"} 1', '+Inf"} 1']
