"""What a Grafana is told: boards without holes, and a data source that logs in."""

import json

import pytest
import yaml

from cluster.cli_support.grafana.login import provisioning
from cluster.cli_support.grafana.render import FEDERATION_DASHBOARDS, FOLDER, board


@pytest.mark.parametrize("name", FEDERATION_DASHBOARDS)
def test_panels_lie_beside_each_other_and_choose_by_cluster(name: str) -> None:
    made = board(name)
    places = [panel["gridPos"] for panel in made["panels"]]
    taken = [(x, y) for p in places for x in range(p["x"], p["x"] + p["w"]) for y in range(p["y"], p["y"] + p["h"])]
    assert len(taken) == len(set(taken))
    assert max(x for x, _ in taken) < 24
    variables = {one["name"] for one in made["templating"]["list"]}
    for panel in made["panels"]:
        for target in panel["targets"]:
            assert "$cluster" in target["expr"]
            assert target["datasource"]["uid"] == "${source}"
    assert {"source", "cluster"} <= variables


def test_files_lie_where_grafana_looks() -> None:
    files = provisioning("prod", "https://192.0.2.1:6443", "PEM", "secret", ["nodes"])
    [source] = yaml.safe_load(files["datasources/hanse-prod.yaml"])["datasources"]
    assert source["url"] == "https://192.0.2.1:6443/prometheus"
    assert source["secureJsonData"] == {"tlsCACert": "PEM", "httpHeaderValue1": "Bearer secret"}
    [provider] = yaml.safe_load(files["dashboards/hanse.yaml"])["providers"]
    assert provider["options"]["path"] == f"{FOLDER}/dashboards/hanse"
    assert json.loads(files["dashboards/hanse/nodes.json"])["title"] == "Nodes"
