"""
Render dashboards and data sources for Grafana provisioning, from the definitions in `boards/`.

A definition has a title, optional variables in addition to the cluster, and panels. A panel has queries by legend, a
unit, and `show: number` for a stat panel instead of a time series.
Source of the format: grafana.com/docs, "Provision Grafana"; dashboard schema 39.
"""

from collections.abc import Iterator, Mapping
from importlib.resources import files
from typing import Any

import yaml

FOLDER = "/etc/grafana/provisioning"
"""Grafana's provisioning directory in its packages and container image."""
NEXT_STEP = (
    "Copy the contents of {folder} to " + FOLDER + " on the Grafana host, make them readable by Grafana's user, "
    "and restart Grafana. The files contain credentials."
)
CLUSTER_DASHBOARDS = ("cluster", "nodes", "api", "workloads", "ingress")
FEDERATION_DASHBOARDS = ("federation", *CLUSTER_DASHBOARDS)
_SOURCE = {"type": "prometheus", "uid": "${source}"}
_NUMBER, _LINES = (4, 4), (12, 8)
"""Panel width (out of 24) and height."""


def load_definition(name: str) -> dict[str, Any]:
    """Load a dashboard definition."""
    definition: dict[str, Any] = yaml.safe_load(
        files("cluster.cli_support.grafana").joinpath("boards", f"{name}.yaml").read_text("utf-8")
    )
    return definition


def dashboard(name: str) -> dict[str, Any]:
    """Return a dashboard's Grafana JSON model."""
    definition = load_definition(name)
    requested = {"cluster": "label_values(up, cluster)", **definition.get("variables", {})}
    source = {"name": "source", "label": "Prometheus", "type": "datasource", "query": "prometheus"}
    return {
        "uid": f"hanse-{name}",
        "title": definition["title"],
        "tags": ["hanse"],
        "schemaVersion": 39,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": [source, *(_variable(key, query) for key, query in requested.items())]},
        "panels": list(_panels(definition["panels"])),
    }


def _variable(name: str, query: str) -> dict[str, Any]:
    all_option = {"includeAll": True, "multi": True, "allValue": ".+", "current": {"text": "All", "value": "$__all"}}
    return {"name": name, "type": "query", "datasource": _SOURCE, "query": query, "refresh": 2, "sort": 1, **all_option}


def _panels(described: list[Mapping[str, Any]]) -> Iterator[dict[str, Any]]:
    """Arrange panels from left to right, starting a new row when one is full or the height changes."""
    x = y = height_before = 0
    for number, panel in enumerate(described, 1):
        is_number = panel.get("show") == "number"
        width, height = _NUMBER if is_number else _LINES
        if x + width > 24 or (x and height != height_before):
            x, y = 0, y + height_before
        yield {
            "id": number,
            "title": panel["title"],
            "type": "stat" if is_number else "timeseries",
            "datasource": _SOURCE,
            "gridPos": {"x": x, "y": y, "w": width, "h": height},
            "fieldConfig": {"defaults": {"unit": panel.get("unit", "short"), "min": 0}, "overrides": []},
            "targets": [
                {"refId": chr(ord("A") + location), "datasource": _SOURCE, "expr": query, "legendFormat": legend}
                for location, (legend, query) in enumerate(panel["queries"].items())
            ],
        }
        x, height_before = x + width, height


def source(name: str, api: str, authority: str, token: str) -> dict[str, Any]:
    """
    Return the data source of one cluster or federation.

    Args:
        api: URL of its API server.
        authority: PEM of the CA that signed the server's certificate.
        token: a token that may query Prometheus.
    """
    data_source = {
        "name": f"Hanse {name}",
        "uid": f"hanse-{name}",
        "type": "prometheus",
        "access": "proxy",
        "url": f"{api}/prometheus",
        "jsonData": {
            "httpMethod": "POST", "timeInterval": "30s", "tlsAuthWithCACert": True, "httpHeaderName1": "Authorization",
        },
        "secureJsonData": {"tlsCACert": authority, "httpHeaderValue1": f"Bearer {token}"},
    }  # fmt: skip
    return {"apiVersion": 1, "datasources": [data_source]}


def provider() -> dict[str, Any]:
    """Return the dashboard provider, which points Grafana to the dashboard files."""
    options = {"path": f"{FOLDER}/dashboards/hanse"}
    return {"apiVersion": 1, "providers": [{"name": "hanse", "folder": "Hanse", "type": "file", "options": options}]}
