"""Grafana provisioning: dashboard layout and an authenticated data source."""

import json

import pytest
import yaml

from cluster.cli_support.grafana.login import provisioning
from cluster.cli_support.grafana.render import FEDERATION_DASHBOARDS, FOLDER, dashboard


@pytest.mark.parametrize("name", FEDERATION_DASHBOARDS)
def test_panels_do_not_overlap_and_filter_by_cluster(name: str) -> None:
    board = dashboard(name)
    places = [panel["gridPos"] for panel in board["panels"]]
    taken = [(x, y) for p in places for x in range(p["x"], p["x"] + p["w"]) for y in range(p["y"], p["y"] + p["h"])]
    assert len(taken) == len(set(taken))
    assert max(x for x, _ in taken) < 24
    variables = {variable["name"] for variable in board["templating"]["list"]}
    for panel in board["panels"]:
        for target in panel["targets"]:
            assert "$cluster" in target["expr"]
            assert target["datasource"]["uid"] == "${source}"
    assert {"source", "cluster"} <= variables


def test_provisioning_files_have_expected_paths() -> None:
    files = provisioning("prod", "https://192.0.2.1:6443", "PEM", "secret", ["nodes"])
    [source] = yaml.safe_load(files["datasources/hanse-prod.yaml"])["datasources"]
    assert source["url"] == "https://192.0.2.1:6443/prometheus"
    assert source["secureJsonData"] == {"tlsCACert": "PEM", "httpHeaderValue1": "Bearer secret"}
    [provider] = yaml.safe_load(files["dashboards/hanse.yaml"])["providers"]
    assert provider["options"]["path"] == f"{FOLDER}/dashboards/hanse"
    assert json.loads(files["dashboards/hanse/nodes.json"])["title"] == "Nodes"
