"""What a Prometheus has seen that was there while others tried the cluster, on the boards that Grafana is given."""

import re
import time

from cluster.cli_support.grafana import render
from tests.machines.conftest import NAME, Operator
from tests.machines.prometheus import seen, wait_for_all_pages


def test_own_boards_show_what_was_tried_here(cluster: Operator, equipped: None, autoscaled: str) -> None:
    """Panel by panel. The ingress is gone by now: its series are held by tests/integration/ingress/test_haproxy.py."""
    wait_for_all_pages(cluster)
    asked = [
        (f"{name}: {panel['title']}", re.sub(r"\$(cluster|namespace|node)\b", ".+", target["expr"]))
        for name in render.CLUSTER_DASHBOARDS
        if name != "ingress"
        for panel in render.board(name)["panels"]
        for target in panel["targets"]
    ]

    def empty() -> list[str]:
        found = seen(cluster, [query.replace("$__rate_interval", "2m") for _, query in asked], minutes=30)
        full = {panel for (panel, _), series in zip(asked, found, strict=True) if series}
        return sorted({panel for panel, _ in asked} - full)

    deadline = time.monotonic() + 180  # alone, rates need a second look at every page
    while empty() and time.monotonic() < deadline:
        time.sleep(5)
    assert empty() == []


def test_monitoring_is_switched_off(cluster: Operator, equipped: None, autoscaled: str) -> None:
    cluster.kubectl("delete", "namespace", autoscaled, "--wait=false")
    done = cluster.provision("cluster", NAME, "--no-monitoring")
    assert done.code == 0, done.err + done.out
    assert cluster.try_kubectl("get", "--raw", "/prometheus/api/v1/query?query=up").code != 0
