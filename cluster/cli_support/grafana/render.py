"""
Boards and data sources as Grafana's provisioning reads them. Pure but for the descriptions in `boards/`.

A board is a title, more variables than the cluster, and panels: queries by legend, their unit, and `show: number` for
one that is a number and not a line.
Source of the form: grafana.com/docs, "Provision Grafana"; dashboards of schema 39.
"""

from collections.abc import Iterator, Mapping
from importlib.resources import files
from typing import Any

import yaml

FOLDER = "/etc/grafana/provisioning"
"""Where Grafana looks, in its packages and its image."""
NEXT_STEP = (
    "Copy what is in {folder} to " + FOLDER + " on Grafana's host, where its user has to be able to read it, "
    "and start Grafana anew. It holds a login."
)
CLUSTER_BOARDS = ("cluster", "nodes", "api", "workloads", "ingress")
FEDERATION_BOARDS = ("federation", *CLUSTER_BOARDS)
_SOURCE = {"type": "prometheus", "uid": "${source}"}
_NUMBER, _LINES = (4, 4), (12, 8)
"""Width of 24, and height."""


def described(name: str) -> dict[str, Any]:
    """A board as it is written down here."""
    found: dict[str, Any] = yaml.safe_load(
        files("cluster.cli_support.grafana").joinpath("boards", f"{name}.yaml").read_text("utf-8")
    )
    return found


def board(name: str) -> dict[str, Any]:
    """What Grafana shows."""
    about = described(name)
    asked = {"cluster": "label_values(up, cluster)", **about.get("variables", {})}
    source = {"name": "source", "label": "Prometheus", "type": "datasource", "query": "prometheus"}
    return {
        "uid": f"hanse-{name}",
        "title": about["title"],
        "tags": ["hanse"],
        "schemaVersion": 39,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {"list": [source, *(_variable(key, query) for key, query in asked.items())]},
        "panels": list(_panels(about["panels"])),
    }


def _variable(name: str, query: str) -> dict[str, Any]:
    every = {"includeAll": True, "multi": True, "allValue": ".+", "current": {"text": "All", "value": "$__all"}}
    return {"name": name, "type": "query", "datasource": _SOURCE, "query": query, "refresh": 2, "sort": 1, **every}


def _panels(described: list[Mapping[str, Any]]) -> Iterator[dict[str, Any]]:
    """From left to right, a new row where the width is full or the height changes."""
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
                {"refId": chr(ord("A") + place), "datasource": _SOURCE, "expr": query, "legendFormat": legend}
                for place, (legend, query) in enumerate(panel["queries"].items())
            ],
        }
        x, height_before = x + width, height


def source(name: str, api: str, authority: str, token: str) -> dict[str, Any]:
    """
    The data source of one cluster or federation.

    Args:
        api: URL of its API.
        authority: PEM of the CA that has signed its certificate.
        token: of who may ask Prometheus there.
    """
    one = {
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
    return {"apiVersion": 1, "datasources": [one]}


def provider() -> dict[str, Any]:
    """Tells Grafana where the boards lie."""
    options = {"path": f"{FOLDER}/dashboards/hanse"}
    return {"apiVersion": 1, "providers": [{"name": "hanse", "folder": "Hanse", "type": "file", "options": options}]}
