"""
Benchmark scheduling decisions per CPU second, without an API server, with 1,000 and 5,000 Nodes.

The workloads follow upstream's scheduler_perf: plain Pods, zone spreading, anti-affinity and preemption.
"""

import gc
import itertools
import random
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.cycle import Cycle, Unschedulable
from cluster.scheduler.plugins.default_selector import DefaultSelectors
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.preemption import Preemption
from tests.bench.figures import Figures

SIZES = (1000, 5000)
PODS = 2000
LABELS = {"app": "bench"}
_SELECTOR = {"matchLabels": LABELS}
RULES: Mapping[str, dict[str, Any]] = {
    "basic": {},
    "spread": {
        "topologySpreadConstraints": [
            {
                "maxSkew": 5,
                "topologyKey": "topology.kubernetes.io/zone",
                "whenUnsatisfiable": "DoNotSchedule",
                "labelSelector": _SELECTOR,
            }
        ]
    },
    "anti-affinity": {
        "affinity": {
            "podAntiAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": [
                    {"topologyKey": "kubernetes.io/hostname", "labelSelector": _SELECTOR}
                ]
            }
        }
    },
}
"""Additional Pod spec fields for each workload."""

_numbers = itertools.count()


def node(number: int) -> dict[str, Any]:
    """Return a hollow Node with 4 cores in one of three zones."""
    name = f"node-{number}"
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {
            "name": name,
            "labels": {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": f"zone-{number % 3}"},
        },
        "spec": {},
        "status": {"allocatable": {"cpu": "4", "memory": "32Gi", "pods": "110"}},
    }


def pod(
    rules: Mapping[str, Any], *, cpu: str = "100m", on: str = "", priority: int = 0, owner_name: str = "bench"
) -> PodInfo:
    number, labels = next(_numbers), {"app": owner_name}
    container = {"name": "c", "image": "pause:3", "resources": {"requests": {"cpu": cpu, "memory": "100Mi"}}}
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": owner_name, "uid": owner_name, "controller": True}
    metadata = {"name": f"p{number}", "namespace": "bench", "uid": str(number), "labels": labels}
    spec = {"containers": [container], "priority": priority, "nodeName": on, **rules}
    return PodInfo.of({"metadata": {**metadata, "ownerReferences": [owner]}, "spec": spec})


def measure(figures: Figures) -> None:
    loads: dict[str, Callable[[int], float]] = {name: partial(_placing, rules) for name, rules in RULES.items()}
    loads |= {"preemption": _preempting, "100 templates in turn": _mixed}
    for load, run in loads.items():
        rates = {}
        for size in SIZES:
            rates[size] = run(size)
            figures.add(f"scheduling cycle, {load}, {size} nodes", rates[size], "pods/cpu-s")
        figures.add(f"scheduling cycle, {load}, 5000 against 1000 nodes", rates[5000] / rates[1000], "x")


def _placing(rules: Mapping[str, Any], size: int) -> float:
    state, cycle = _cluster(size)
    pods = [pod(rules) for _ in range(min(PODS, size))]

    def location(pod_info: PodInfo) -> None:
        state.assume(pod_info, cycle.choose(pod_info))

    return _rate(pods, location)


def _mixed(size: int) -> float:
    """Schedule Pods of many templates, for which the equivalence cache helps little."""
    state, cycle = _cluster(size, [f"web-{number}" for number in range(100)])
    pods = [pod({}, cpu=f"{10 + number % 100}m", owner_name=f"web-{number % 100}") for number in range(500)]

    def location(pod_info: PodInfo) -> None:
        state.assume(pod_info, cycle.choose(pod_info))

    return _rate(pods, location)


def _preempting(size: int) -> float:
    """Schedule Pods that each preempt three of a Node's four Pods."""
    state, cycle = _cluster(size)
    for number in range(size):
        for _ in range(4):
            state.set_pod(pod({}, cpu="900m", on=f"node-{number}"))
    pods = [pod({}, cpu="3", priority=10) for _ in range(min(PODS, size))]

    def location(pod_info: PodInfo) -> None:
        try:
            cycle.choose(pod_info)
        except Unschedulable:
            plan = cycle.preempt(pod_info, ())
            if not isinstance(plan, Preemption):
                raise SystemExit(f"no victims: {plan}") from None
            state.nominate(pod_info, plan.node_name)
            for victim in plan.victims:
                state.remove_pod(victim.uid)
        state.assume(pod_info, cycle.choose(pod_info))

    return _rate(pods, location)


def _cluster(size: int, owners: Sequence[str] = ("bench",)) -> tuple[ClusterState, Cycle]:
    state, selectors = ClusterState(), DefaultSelectors()
    for number in range(size):
        state.set_node(node(number))
    for name in owners:
        selector = {"matchLabels": {"app": name}}
        owner = {"metadata": {"name": name, "namespace": "bench"}, "spec": {"selector": selector}}
        selectors.set_owner("ReplicaSet", owner)
    return state, Cycle(state, selectors=selectors, rng=random.Random(1))


def _rate(pods: list[PodInfo], location: Callable[[PodInfo], None]) -> float:
    gc.collect()
    began = time.process_time()
    for pod_info in pods:
        location(pod_info)
    return len(pods) / (time.process_time() - began)
