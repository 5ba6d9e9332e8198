"""Create a ServiceAccount that may only query Prometheus, and Grafana's provisioning files for it."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

import yaml

from cluster.api import resources
from cluster.cli_support.grafana import render
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object

ACCOUNT = "hanse-grafana"
_RBAC = "rbac.authorization.k8s.io"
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
    for resource, obj in _objects(namespace, dict(labels or {})):
        await api.apply(resource, obj, field_manager="hanse")
    request = {
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenRequest",
        "spec": {"expirationSeconds": days * 86400},
    }
    accounts = resources.SERVICE_ACCOUNTS
    response = await api.create(accounts, request, namespace=namespace, name=ACCOUNT, subresource="token")
    return str(response["status"]["token"])


def _objects(namespace: str, labels: Mapping[str, str]) -> list[tuple[resources.Resource, Object]]:
    name, api_version = "hanse:grafana", f"{_RBAC}/v1"
    account = {"name": ACCOUNT, "namespace": namespace}
    metadata = {"name": name, "labels": labels}
    return [
        (
            resources.SERVICE_ACCOUNTS,
            {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {**account, "labels": labels}},
        ),
        (
            resources.named(f"clusterroles.{_RBAC}"),
            {"apiVersion": api_version, "kind": "ClusterRole", "metadata": metadata, "rules": QUERY_RULES},
        ),
        (
            resources.named(f"clusterrolebindings.{_RBAC}"),
            {
                "apiVersion": api_version,
                "kind": "ClusterRoleBinding",
                "metadata": metadata,
                "roleRef": {"apiGroup": _RBAC, "kind": "ClusterRole", "name": name},
                "subjects": [{"kind": "ServiceAccount", **account}],
            },
        ),
    ]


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
