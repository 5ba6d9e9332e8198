"""Eviction order and messages under node pressure."""

from typing import Any

import pytest

from cluster.kubelet.node.eviction import Candidate, eviction_message, grace_of, pressure_refusal, victims
from cluster.kubelet.node.eviction_signals import Shortage

MI = 1 << 20


def pod(name: str, request: str = "", priority: int = 0, **spec: Any) -> dict[str, Any]:
    resources = {"requests": {"memory": request}} if request else {}
    container = {"name": "main", "resources": resources}
    metadata = {"name": name, "namespace": "ns", "uid": name}
    return {"metadata": metadata, "spec": {"priority": priority, "containers": [container], **spec}}


def candidate(name: str, used: int, request: str = "", priority: int = 0) -> Candidate:
    return Candidate(pod(name, request, priority), used * MI, {"main": used * MI})


def test_pods_are_ranked_by_request_excess_then_priority_then_usage() -> None:
    order = victims(
        [
            candidate("within", 100, "200Mi"),
            candidate("important", 900, "100Mi", priority=1000),
            candidate("greedy", 300, "100Mi"),
            candidate("small", 10),
            candidate("critical", 5000, priority=2_000_000_000),
        ],
        "memory",
    )
    assert [c.pod["metadata"]["name"] for c in order] == ["greedy", "small", "important", "within"]


def test_message_reports_container_usage() -> None:
    text = eviction_message(Shortage("memory", 52 * MI, 100 * MI), candidate("p", 30, "10Mi"))
    assert text == (
        "The node was low on resource: memory. Threshold quantity: 100Mi, available: 52Mi. "
        "Container main was using 30Mi, request is 10Mi, has larger consumption of memory. "
    )


def test_pid_pressure_ranks_by_priority_first() -> None:
    order = victims([candidate("important", 900, priority=10), candidate("small", 1), candidate("big", 2)], "pids")
    assert [c.pod["metadata"]["name"] for c in order] == ["big", "small", "important"]


@pytest.mark.parametrize(
    ("shortage", "text"),
    [
        (Shortage("inodes", 5000, 1_000_000), "inodes. Threshold quantity: 1M, available: 5k. "),
        (Shortage("pids", 7, 1000), "pids. Threshold quantity: 1k, available: 7. "),
    ],
)
def test_counts_are_not_formatted_as_bytes(shortage: Shortage, text: str) -> None:
    assert eviction_message(shortage, candidate("p", 30)) == f"The node was low on resource: {text}"


@pytest.mark.parametrize(("soft", "own", "longest", "given"), [(0, 30, 60, 0), (90, 30, 60, 30), (90, 120, 60, 60)])
def test_soft_threshold_allows_grace_period(soft: float, own: int, longest: int, given: int) -> None:
    shortage = Shortage("memory", 1, 2, grace=soft)
    assert grace_of(pod("p", terminationGracePeriodSeconds=own), shortage, longest) == given


TOLERATION = {"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}


@pytest.mark.parametrize(
    ("made", "conditions", "refused"),
    [
        (pod("p"), ["MemoryPressure"], "The node had condition: [MemoryPressure]. "),
        (pod("p", "1Mi"), ["MemoryPressure"], ""),
        (pod("p", tolerations=[TOLERATION]), ["MemoryPressure"], ""),
        (
            pod("p", tolerations=[{**TOLERATION, "operator": "Equal", "value": "no"}]),
            ["MemoryPressure"],
            "The node had condition: [MemoryPressure]. ",
        ),
        (pod("p", "1Mi"), ["DiskPressure"], "The node had condition: [DiskPressure]. "),
        (pod("p", "1Mi"), ["PIDPressure"], "The node had condition: [PIDPressure]. "),
        (pod("p", priority=2_000_000_000), ["MemoryPressure", "DiskPressure"], ""),
        (pod("p"), [], ""),
    ],
)
def test_node_under_pressure_admits_only_some_pods(made: Any, conditions: list[str], refused: str) -> None:
    fault = pressure_refusal(made, conditions)
    assert (fault[1] if fault else "") == refused
