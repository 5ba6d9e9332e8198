"""Topology hints: trafficDistribution, and allocation to zones by CPU."""

import asyncio
from collections import Counter
from typing import Any

import pytest

from cluster.api import resources
from cluster.controller_manager.endpoints.service_endpoints import Backend
from cluster.controller_manager.endpoints.topology_hints import (
    NoFairHints,
    allocate_zones,
    distribution_hints,
    shares_of,
)
from cluster.machinery.objects import Object
from tests.fakes import virtual_time
from tests.fakes.controller_stories import workload
from tests.fakes.controller_world import managed, settle
from tests.fakes.hollow_cluster import HollowCluster
from tests.fakes.memory_api import MemoryApi

WORKER: Object = {}
MASTER = {"node-role.kubernetes.io/control-plane": ""}


def node(zone: str, cpu: str = "1", ready: str = "True", labels: Object = WORKER) -> Object:
    zoned = {"topology.kubernetes.io/zone": zone} if zone else {}
    conditions = [{"type": "Ready", "status": ready}]
    return {
        "metadata": {"labels": {**labels, **zoned}},
        "status": {"allocatable": {"cpu": cpu}, "conditions": conditions},
    }


def backend(number: int, zone: str, *, ready: bool = True) -> Backend:
    return Backend(f"10.0.0.{number}", (), ready, ready, False, "", "n", zone, "default", f"web-{number}", "u")


@pytest.mark.parametrize(
    ("wish", "hints"),
    [
        (None, {}),
        ("PreferClose", {"forZones": [{"name": "a"}]}),
        ("PreferSameZone", {"forZones": [{"name": "a"}]}),
        ("PreferSameNode", {"forZones": [{"name": "a"}], "forNodes": [{"name": "n"}]}),
    ],
)
def test_traffic_distribution_sets_hints(wish: str | None, hints: Object) -> None:
    assert distribution_hints({"spec": {"trafficDistribution": wish}}, backend(1, "a")) == hints


@pytest.mark.parametrize(
    ("nodes", "shares"),
    [
        ([], {}),
        ([node("a")], {}),
        ([node("a"), node("a")], {}),
        ([node("a"), node("b")], {"a": 0.5, "b": 0.5}),
        ([node("a", ready="False"), node("b")], {}),
        ([node("a"), node("b", labels=MASTER)], {}),
        ([node("a"), node("b"), node("b", "4", labels=MASTER)], {"a": 0.5, "b": 0.5}),
        ([node("a"), node("b"), node("")], {}),
        ([node("a"), node("b"), node("c", "0")], {}),
        ([node("a", "5"), node("b", "3"), node("b", "1500m"), node("c", "500m")], {"a": 0.5, "b": 0.45, "c": 0.05}),
    ],
)
def test_zone_shares_are_proportional_to_cpu(nodes: list[Object], shares: dict[str, float]) -> None:
    assert shares_of(nodes) == pytest.approx(shares)


@pytest.mark.parametrize(
    ("zones", "shares", "expected"),
    [
        ("ab", {"a": 0.45, "b": 0.55}, {"a": 1, "b": 1}),
        ("aa", {"a": 0.5, "b": 0.5}, {"a": 1, "b": 1}),
        ("abb", {"a": 0.25, "b": 0.75}, {"a": 1, "b": 2}),
        ("aaaaabbccc", {"a": 0.35, "b": 0.35, "c": 0.3}, {"a": 4, "b": 3, "c": 3}),
    ],
)
def test_ready_endpoints_are_allocated_by_cpu(zones: str, shares: dict[str, float], expected: dict[str, int]) -> None:
    backends = [backend(number, zone) for number, zone in enumerate(zones)] + [backend(99, "a", ready=False)]

    reported = allocate_zones(backends, shares, {})

    assert Counter(reported.values()) == expected
    assert allocate_zones(backends, shares, reported) == reported


@pytest.mark.parametrize(
    ("zones", "shares", "why"),
    [
        ("ab", {}, "Insufficient Node information"),
        ("ab", {"a": 0.3, "b": 0.4, "c": 0.3}, "Insufficient number of endpoints .2 endpoints, 3 zones."),
        ("abbb", {"a": 0.05, "b": 0.95}, "Unable to allocate minimum required endpoints"),
        (["a", "a", "b", ""], {"a": 0.5, "b": 0.5}, "One or more endpoints do not have a zone specified"),
    ],
)
def test_no_hints_if_an_endpoint_would_be_overloaded(zones: Any, shares: dict[str, float], why: str) -> None:
    with pytest.raises(NoFairHints, match=why):
        allocate_zones([backend(number, zone) for number, zone in enumerate(zones)], shares, {})


def test_balanced_hints_are_kept() -> None:
    shares = {"a": 0.5, "b": 0.5}
    before = {f"10.0.0.{number}": "ab"[number % 2] for number in range(10)}

    assert allocate_zones([backend(number, "a") for number in range(10)], shares, before) == before
    assert Counter(allocate_zones([backend(number, "a") for number in range(11)], shares, before).values())["b"] >= 5


def test_auto_mode_annotation_adds_and_removes_hints() -> None:
    mode = "service.kubernetes.io/topology-mode"

    async def play() -> tuple[list[list[Any]], list[str]]:
        api, seen = MemoryApi(), []
        await HollowCluster(api).start()
        for number, zone in enumerate("abc", 1):
            labels = {"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}}
            await api.patch(resources.NODES, "", f"node-{number}", labels)
            await api.patch(
                resources.NODES, "", f"node-{number}", {"status": {"allocatable": {"cpu": "2"}}}, subresource="status"
            )

        def check() -> None:
            endpoints = [e for s in api.list(resources.ENDPOINT_SLICES) for e in s["endpoints"]]
            seen.append([e.get("hints") == {"forZones": [{"name": e["zone"]}]} for e in endpoints])

        async with managed(api, "endpointslice-controller,daemonset-controller"):
            await api.create(resources.DAEMON_SETS, workload("web"))
            metadata = {"name": "web", "namespace": "default", "annotations": {mode: "Auto"}}
            await api.create(
                resources.SERVICES, {"metadata": metadata, "spec": {"clusterIP": "None", "selector": {"app": "web"}}}
            )
            await settle(api)
            check()
            await api.patch(resources.SERVICES, "default", "web", {"metadata": {"annotations": {mode: None}}})
            await settle(api)
            check()
            await asyncio.sleep(1)
        return seen, [e["reason"] for e in api.list(resources.EVENTS) if "Topology" in e["reason"]]

    seen, reported = virtual_time.run(play())

    assert seen == [[True] * 3, [False] * 3]
    assert reported[-1] == "TopologyAwareHintsDisabled"
    assert "TopologyAwareHintsEnabled" in reported
