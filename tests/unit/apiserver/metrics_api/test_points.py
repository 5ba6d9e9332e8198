"""Tests how usage rates are computed from successive kubelet scrapes."""

import pytest

from cluster.apiserver.metrics_api.points import NodePoints, Scrape, read
from cluster.kubelet.node.resource_metrics import resource_metrics
from cluster.kubelet.node.stats import NodeUsage, Running
from cluster.kubelet.runtime.interface import Container, ContainerState, ContainerUsage

START = 1_000_000.0
POD = ("default", "web")


def scrape(at: float, *, cpu: float, node: float = 100.0, memory: int = 4096, start: float = START) -> Scrape:
    """Render metrics with Hanse's kubelet code and parse them."""
    container = Container("c1", "", "main", 0, ContainerState.RUNNING, started_at=int(start * 1e9))
    used = ContainerUsage("c1", int(at * 1e9), int(cpu * 1e9), memory, memory, 0, 0, 0, 0, 0)
    running = Running({"metadata": {"namespace": POD[0], "name": POD[1]}}, container)
    whole = NodeUsage(int(node * 1e9), 0, 1 << 30, 0, 0, timestamp=int(at * 1e9))
    return read(resource_metrics(whole, [running], {"c1": used}), at)


def test_two_scrapes_give_a_rate() -> None:
    points = NodePoints()
    points.add(scrape(START + 100, cpu=50, node=100), 15)
    assert (points.node, points.pods) == (None, {})
    points.add(scrape(START + 115, cpu=57.5, node=130), 15)
    assert points.node is not None
    assert (points.node.cpu, points.node.memory, points.node.window) == (2_000_000_000, 1 << 30, 15)
    assert points.pods[POD]["main"].cpu == 500_000_000


def test_new_container_has_usage_after_one_scrape() -> None:
    points = NodePoints()
    points.add(scrape(START + 9, cpu=3), 15)
    assert POD not in points.pods
    points = NodePoints()
    points.add(scrape(START + 12, cpu=3), 15)
    assert points.pods[POD]["main"].cpu == 250_000_000


def test_container_restart_does_not_give_a_negative_rate() -> None:
    points = NodePoints()
    points.add(scrape(START + 100, cpu=50), 15)
    points.add(scrape(START + 115, cpu=0.5, start=START + 110), 15)
    assert POD not in points.pods
    points.add(scrape(START + 130, cpu=8, start=START + 110), 15)
    assert points.pods[POD]["main"].cpu == 500_000_000


def test_unchanged_sample_keeps_the_last_usage() -> None:
    points = NodePoints()
    for at, cpu in ((100, 50), (115, 57.5), (115, 57.5)):
        points.add(scrape(START + at, cpu=cpu), 15)
    assert points.pods[POD]["main"].cpu == 500_000_000


@pytest.mark.parametrize("nothing", [{"cpu": 0.0}, {"cpu": 60.0, "memory": 0}])
def test_zero_counter_omits_its_pod(nothing: dict[str, float]) -> None:
    points = NodePoints()
    points.add(scrape(START + 100, cpu=50), 15)
    points.add(scrape(START + 115, **nothing), 15)  # type: ignore[arg-type]
    assert POD not in points.pods


def test_failed_scrape_hides_usage_until_the_next_success() -> None:
    points = NodePoints()
    points.add(scrape(START + 100, cpu=50), 15)
    points.add(scrape(START + 115, cpu=57.5), 15)
    points.clear_usage()
    assert (points.node, points.pods) == (None, {})
    points.add(scrape(START + 175, cpu=87.5), 15)
    assert points.pods[POD]["main"].window == 60


def test_samples_without_a_timestamp_use_the_scrape_time() -> None:
    points = read("node_cpu_usage_seconds_total 5\nnode_memory_working_set_bytes 7\n", 42.0)
    assert points.node is not None
    assert points.node.at == 42.0


@pytest.mark.parametrize(
    "text",
    [
        "node_cpu_usage_seconds_total x",
        "node_cpu_usage_seconds_total",
        "node_cpu_usage_seconds_total NaN",
        "node_cpu_usage_seconds_total 1 soon",
    ],
)
def test_non_numeric_sample_is_rejected(text: str) -> None:
    with pytest.raises(ValueError):  # noqa: PT011 - the message comes from float()
        read(text, 1.0)


def test_no_container_metrics_without_runtime_stats() -> None:
    text = resource_metrics(NodeUsage(1, 0, 1, 0, 0), [], None)
    assert "resource_scrape_error 1" in text
    assert "container_" not in text
