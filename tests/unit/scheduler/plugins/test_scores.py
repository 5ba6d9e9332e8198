"""Individual plugin scores. The expected numbers are kube-scheduler's for the same Nodes and Pods."""

import random
from typing import Any

import pytest

from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.plugins import scores
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.profile import DEFAULT_PROFILE, ScoringStrategy

MB = 1024 * 1024
GPU = "example.com/gpu"


def pod(
    cpu: int | None = None, memory: int = 0, gpu: int = 0, *, on: str = "", images: list[str] | None = None
) -> PodInfo:
    """Return a Pod, which has no containers if `cpu` is None."""
    requests = {"cpu": f"{cpu}m", "memory": str(memory), **({GPU: str(gpu)} if gpu else {})}
    containers: list[dict[str, Any]] = [] if cpu is None else [{"name": "c", "resources": {"requests": requests}}]
    containers += [{"name": image, "image": image} for image in images or ()]
    metadata = {"name": "p", "namespace": "d", "uid": f"{on}{cpu}{memory}{gpu}"}
    return PodInfo.of({"metadata": metadata, "spec": {"containers": containers, "nodeName": on}})


def state_of(*nodes: tuple[int, int, int], images: list[dict[str, int]] | None = None) -> ClusterState:
    """Return a state with Nodes a, b and so on, each given as (millicores, bytes, devices)."""
    state = ClusterState()
    for at, (cpu, memory, gpu) in enumerate(nodes):
        allocatable = {"cpu": f"{cpu}m", "memory": str(memory), "pods": "10", **({GPU: str(gpu)} if gpu else {})}
        existing = [{"names": [name], "sizeBytes": size * MB} for name, size in (images[at] if images else {}).items()]
        state.set_node({"metadata": {"name": "abc"[at]}, "status": {"allocatable": allocatable, "images": existing}})
    return state


LEAST, CPU_AND_MEMORY = ScoringStrategy(), ("cpu", "memory")
MEMORY_FIRST = ScoringStrategy(resources=(("memory", 2), ("cpu", 1)))
CURVE = ScoringStrategy("RequestedToCapacityRatio", shape=((0, 100), (100, 0)))


@pytest.mark.parametrize(
    ("strategy", "allocatable", "used", "wanted", "points"),
    [
        (LEAST, (4000, 10000), None, (3000, 5000), 37),
        (LEAST, (6000, 10000), None, (3000, 5000), 50),
        (LEAST, (10000, 20000), (6000, 0), None, 70),
        (LEAST, (10000, 20000), (6000, 5000), None, 57),
        (LEAST, (10000, 20000), (3000, 0), (3000, 5000), 57),
        (LEAST, (10000, 20000), (3000, 5000), (3000, 5000), 45),
        (LEAST, (10000, 50000), (3000, 5000), (3000, 5000), 60),
        (LEAST, (4000, 10000), (3000, 0), (3000, 0), 50),
        (LEAST, (4000, 10000), (3000, 5000), (3000, 0), 25),
        (LEAST, (0, 0), None, None, 0),
        (MEMORY_FIRST, (4000, 10000), None, (3000, 5000), 41),
        (MEMORY_FIRST, (6000, 10000), None, (3000, 5000), 50),
        (ScoringStrategy("MostAllocated"), (4000, 10000), None, (3000, 5000), 62),
        (ScoringStrategy("MostAllocated"), (4000, 10000), (3000, 5000), (3000, 0), 75),
        (CURVE, (4000, 10000), None, (3000, 5000), 38),
        (CURVE, (4000, 10000), None, None, 100),
    ],
)
def test_fit(strategy: ScoringStrategy, allocatable: Any, used: Any, wanted: Any, points: int) -> None:
    state = state_of((*allocatable, 0))
    if used:
        state.set_pod(pod(*used, on="a"))

    assert scores.fit(pod(*(wanted or ())).shape, state.nodes["a"], strategy) == points


@pytest.mark.parametrize(
    ("allocatable", "used", "wanted", "points"),
    [
        ((4000, 10000, 0), None, (3000, 5000), 68),
        ((6000, 10000, 0), None, (3000, 5000), 75),
        ((10000, 20000, 0), (3000, 0), (3000, 5000), 73),
        ((10000, 20000, 0), (3000, 5000), (3000, 5000), 74),
        ((10000, 50000, 0), (3000, 5000), (3000, 5000), 70),
        ((3000, 5000, 0), (3000, 0), (0, 5000), 100),
        ((3000, 5000, 0), None, (0, 5000), 50),
        ((6000, 10000, 0), (3000, 0), (3000, 0), 62),
        ((3500, 40000, 8), (3000, 5000, 3), (0, 0, 1), 75),
        ((3500, 40000, 8), (3000, 5000), (0, 0, 1), 76),
        ((3500, 40000, 8), None, (3000, 5000), 56),
        ((3500, 40000, 0), None, (3000, 5000), 56),
        ((3500, 40000, 0), None, None, 0),
    ],
)
def test_balanced_allocation(allocatable: Any, used: Any, wanted: Any, points: int) -> None:
    state = state_of(allocatable)
    if used:
        state.set_pod(pod(*used, on="a"))

    score = scores.balanced_allocation(pod(*(wanted or ())).shape, state.nodes["a"], (*CPU_AND_MEMORY, GPU))

    assert score == points


def test_fast_path_equals_the_sum_of_the_plugins() -> None:
    rng = random.Random(1)
    for _ in range(500):
        state = state_of((rng.choice([0, 1000, 3000]), rng.choice([0, 10000, 7777]), 0))
        for used in range(rng.randrange(3)):
            state.set_pod(pod(rng.randrange(1500), rng.randrange(6000) + used, on="a"))
        shape, node = pod(rng.choice([0, 100, 999]), rng.choice([0, 500, 5000])).shape, state.nodes["a"]

        separate = scores.fit(shape, node, LEAST) + scores.balanced_allocation(shape, node, CPU_AND_MEMORY)

        assert scores.own_points(shape, node, DEFAULT_PROFILE) == separate


@pytest.mark.parametrize(
    ("images", "wanted", "points"),
    [
        (
            [{"40:latest": 40, "300:latest": 300, "2000:latest": 2000}, {"250:latest": 250, "10:latest": 10}],
            ["40", "250"],
            [0, 5],
        ),
        ([{"40:latest": 40, "300:latest": 300, "2000:latest": 2000}, {"250:latest": 250}], ["40", "300"], [7, 0]),
        ([{"4000:latest": 4000, "30:latest": 30}, {"250:latest": 250, "10:latest": 10}], ["4000", "10"], [100, 0]),
        ([{"4000:latest": 4000, "30:latest": 30}, {"10:latest": 10}, {}], ["4000", "10"], [66, 0, 0]),
        (
            [{"600:latest": 600, "900:latest": 900}, {"300:latest": 300, "600:latest": 600, "900:latest": 900}, {}],
            ["300", "600", "900"],
            [32, 36, 0],
        ),
        ([{"r/web:1": 900}], ["r/web:1"], [89]),
        ([{"r/web:1": 900}], ["r/web"], [0]),
    ],
)
def test_image_locality(images: list[dict[str, int]], wanted: list[str], points: list[int]) -> None:
    state = state_of(*[(1000, 1000, 0)] * len(images), images=images)
    shape = pod(images=wanted).shape

    actual = [scores.image_locality(shape, node, state.image_nodes, len(images)) for node in state.ready.values()]

    assert actual == points
