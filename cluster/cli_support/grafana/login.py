"""Create a ServiceAccount that may only query Prometheus, and Grafana's provisioning files for it."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

import yaml

from cluster.cli_support.grafana import render
from cluster.client.rest import ApiClient
from cluster.client.service_accounts import account_with_role, issue_token

ACCOUNT = "hanse-grafana"
_QUERY_PATHS = [
    f"/prometheus/api/v1/{name}" for name in ("query", "query_range", "query_exemplars", "series", "labels")
]
QUERY_RULES: list[dict[str, Any]] = [
    {"nonResourceURLs": ["/prometheus", "/prometheus/*"], "verbs": ["get"]},
    # Grafana sends queries by POST. The other POST endpoints modify data.
    {"nonResourceURLs": _QUERY_PATHS, "verbs": ["post"]},
]
"""The ClusterRole rules for querying Prometheus. They expose metrics about Pods in all namespaces."""


async def make_token(api: ApiClient, namespace: str, days: int, labels: Mapping[str, str] | None = None) -> str:
    """
    Return a token for Grafana's ServiceAccount, creating the account if necessary.

    Args:
        labels: labels for the created objects.

    Raises ApiError.
    """
    for resource, obj in account_with_role(namespace, ACCOUNT, "hanse:grafana", QUERY_RULES, labels or {}):
        await api.apply(resource, obj, field_manager="hanse")
    return str((await issue_token(api, namespace, ACCOUNT, days * 86400))["token"])


def provisioning(name: str, api: str, authority: str, token: str, dashboards: Iterable[str]) -> dict[str, str]:
    """Return Grafana's provisioning files by relative path. The data source file contains the token."""
    return {
        f"datasources/hanse-{name}.yaml": yaml.safe_dump(render.source(name, api, authority, token), sort_keys=False),
        "dashboards/hanse.yaml": yaml.safe_dump(render.provider(), sort_keys=False),
        **{
            f"dashboards/hanse/{dashboard}.json": json.dumps(render.dashboard(dashboard), indent=1) + "\n"
            for dashboard in dashboards
        },
    }
