"""The Grafana dashboards show the data that Prometheus collected during the earlier tests."""

import re
import time

from cluster.cli_support.grafana import render
from tests.machines.conftest import NAME, Operator
from tests.machines.prometheus import seen, wait_for_all_pages


def test_every_dashboard_panel_has_data(cluster: Operator, equipped: None, autoscaled: str) -> None:
    """Ingress is disabled by now; tests/integration/ingress/test_haproxy.py covers its series."""
    wait_for_all_pages(cluster)
    requested = [
        (f"{name}: {panel['title']}", re.sub(r"\$(cluster|namespace|node)\b", ".+", target["expr"]))
        for name in render.CLUSTER_DASHBOARDS
        if name != "ingress"
        for panel in render.dashboard(name)["panels"]
        for target in panel["targets"]
    ]

    def empty() -> list[str]:
        results = seen(cluster, [query.replace("$__rate_interval", "2m") for _, query in requested], minutes=30)
        full = {panel for (panel, _), series in zip(requested, results, strict=True) if series}
        return sorted({panel for panel, _ in requested} - full)

    deadline = time.monotonic() + 180  # when run alone, rates need a second scrape of every target
    while empty() and time.monotonic() < deadline:
        time.sleep(5)
    assert empty() == []


def test_grafana_gets_a_data_source_and_the_dashboards(cluster: Operator, equipped: None, tmp_path) -> None:
    done = cluster.provision("grafana", NAME, f"--output={tmp_path / 'grafana'}")

    assert done.code == 0, done.err
    assert len(list(tmp_path.rglob("*.json"))) == len(render.CLUSTER_DASHBOARDS)


def test_monitoring_can_be_disabled(cluster: Operator, equipped: None, autoscaled: str) -> None:
    cluster.kubectl("delete", "namespace", autoscaled, "--wait=false")
    done = cluster.provision("cluster", NAME, "--no-monitoring")
    assert done.code == 0, done.err + done.out
    assert cluster.try_kubectl("get", "--raw", "/prometheus/api/v1/query?query=up").code != 0
