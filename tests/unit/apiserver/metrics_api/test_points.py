"""From a kubelet's counters to rates: what is shown after which scrapes, and what never is."""

import pytest

from cluster.apiserver.metrics_api.points import NodePoints, Scrape, read
from cluster.kubelet.node.resource_metrics import resource_metrics
from cluster.kubelet.node.stats import NodeUsage, Running
from cluster.kubelet.runtime.interface import Container, ContainerState, ContainerUsage

START = 1_000_000.0
POD = ("default", "web")


def said(at: float, *, cpu: float, node: float = 100.0, memory: int = 4096, start: float = START) -> Scrape:
    """What our own kubelet would say, read again."""
    container = Container("c1", "", "main", 0, ContainerState.RUNNING, started_at=int(start * 1e9))
    used = ContainerUsage("c1", int(at * 1e9), int(cpu * 1e9), memory, memory, 0, 0, 0, 0, 0)
    running = Running({"metadata": {"namespace": POD[0], "name": POD[1]}}, container)
    whole = NodeUsage(int(node * 1e9), 0, 1 << 30, 0, 0, timestamp=int(at * 1e9))
    return read(resource_metrics(whole, [running], {"c1": used}), at)


def test_two_scrapes_make_a_rate() -> None:
    points = NodePoints()
    points.add(said(START + 100, cpu=50, node=100), 15)
    assert (points.node, points.pods) == (None, {})
    points.add(said(START + 115, cpu=57.5, node=130), 15)
    assert points.node is not None
    assert (points.node.cpu, points.node.memory, points.node.window) == (2_000_000_000, 1 << 30, 15)
    assert points.pods[POD]["main"].cpu == 500_000_000


def test_a_container_that_began_since_has_a_value_after_one_scrape() -> None:
    points = NodePoints()
    points.add(said(START + 9, cpu=3), 15)
    assert POD not in points.pods
    points = NodePoints()
    points.add(said(START + 12, cpu=3), 15)
    assert points.pods[POD]["main"].cpu == 250_000_000


def test_a_restarted_container_is_no_jump_back() -> None:
    points = NodePoints()
    points.add(said(START + 100, cpu=50), 15)
    points.add(said(START + 115, cpu=0.5, start=START + 110), 15)
    assert POD not in points.pods
    points.add(said(START + 130, cpu=8, start=START + 110), 15)
    assert points.pods[POD]["main"].cpu == 500_000_000


def test_a_runtime_that_has_not_counted_again_keeps_its_last_value() -> None:
    points = NodePoints()
    for at, cpu in ((100, 50), (115, 57.5), (115, 57.5)):
        points.add(said(START + at, cpu=cpu), 15)
    assert points.pods[POD]["main"].cpu == 500_000_000


@pytest.mark.parametrize("nothing", [{"cpu": 0.0}, {"cpu": 60.0, "memory": 0}])
def test_a_counter_that_says_nothing_leaves_its_pod_out(nothing: dict[str, float]) -> None:
    points = NodePoints()
    points.add(said(START + 100, cpu=50), 15)
    points.add(said(START + 115, **nothing), 15)  # type: ignore[arg-type]
    assert POD not in points.pods


def test_a_silent_node_says_nothing_until_it_speaks_again() -> None:
    points = NodePoints()
    points.add(said(START + 100, cpu=50), 15)
    points.add(said(START + 115, cpu=57.5), 15)
    points.hide()
    assert (points.node, points.pods) == (None, {})
    points.add(said(START + 175, cpu=87.5), 15)
    assert points.pods[POD]["main"].window == 60


def test_samples_without_a_moment_are_of_the_scrape() -> None:
    found = read("node_cpu_usage_seconds_total 5\nnode_memory_working_set_bytes 7\n", 42.0)
    assert found.node is not None
    assert found.node.at == 42.0


@pytest.mark.parametrize(
    "text",
    [
        "node_cpu_usage_seconds_total x",
        "node_cpu_usage_seconds_total",
        "node_cpu_usage_seconds_total NaN",
        "node_cpu_usage_seconds_total 1 soon",
    ],
)
def test_what_is_no_number_is_refused(text: str) -> None:
    with pytest.raises(ValueError):  # noqa: PT011 - float's own words
        read(text, 1.0)


def test_the_runtime_is_silent() -> None:
    text = resource_metrics(NodeUsage(1, 0, 1, 0, 0), [], None)
    assert "resource_scrape_error 1" in text
    assert "container_" not in text
