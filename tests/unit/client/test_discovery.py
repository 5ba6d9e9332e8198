"""Discovery when aggregated API servers serve some of the groups."""

import json
from collections.abc import Mapping
from typing import Any, cast

import pytest

from cluster.client.discovery import preferred_resources, served_resources
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ServiceUnavailable


class Served:
    """Returns a fixed response per path, or raises it if it is an error."""

    def __init__(self, responses: dict[str, Any]) -> None:
        self._answers = responses

    async def request(self, method: str, path: str, headers: Mapping[str, str] | None = None) -> bytes:
        response = self._answers[path]
        if isinstance(response, Exception):
            raise response
        return response if isinstance(response, bytes) else json.dumps(response).encode()


PODS = {"name": "pods", "kind": "Pod", "namespaced": True, "verbs": ["list"]}
GROUPS = {"groups": [{"name": "g", "versions": [{"version": "v1"}], "preferredVersion": {"version": "v1"}}]}


@pytest.mark.parametrize(
    "answer",
    [
        ServiceUnavailable("service unavailable"),
        b"<html>",
        b"[]",
        b"7",
        {"resources": 7},
        {"resources": [1]},
        {"resources": [{"kind": "x"}]},
        {"resources": [{"name": None, "kind": "x"}]},
    ],
)
async def test_malformed_group_is_reported_and_others_are_found(answer: Any) -> None:
    served = Served({"/apis": GROUPS, "/api/v1": {"resources": [PODS]}, "/apis/g/v1": answer})

    resources, missing = await preferred_resources(cast(ApiClient, served))

    assert [resource.plural for resource in resources] == ["pods"]
    assert missing == ["g/v1"]


def aggregated(*groups: dict[str, Any]) -> dict[str, Any]:
    return {"kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "items": list(groups)}


def entry(plural: str, kind: str) -> dict[str, Any]:
    named = {"group": "", "version": "", "kind": kind}
    return {"resource": plural, "responseKind": named, "scope": "Namespaced", "verbs": ["list"]}


async def test_aggregated_discovery_is_used_and_stale_versions_are_reported() -> None:
    both = [
        {"version": "v2", "resources": [entry("things", "Thing"), {"resource": "lone", "subresources": []}]},
        {"version": "v1", "resources": [entry("things", "Thing")]},
    ]
    old = {"version": "v1", "freshness": "Stale", "resources": [entry("olds", "Old")]}
    broken = {"version": "v1", "resources": [{"responseKind": {"kind": "x"}}]}
    groups = aggregated(
        {"metadata": {"name": "g"}, "versions": both},
        {"metadata": {"name": "old"}, "versions": [old]},
        {"metadata": {"name": "broken"}, "versions": [broken]},
    )
    core = aggregated({"metadata": {}, "versions": [{"version": "v1", "resources": [entry("pods", "Pod")]}]})

    resources, missing = await served_resources(cast(ApiClient, Served({"/apis": groups, "/api": core})))

    assert [
        (resource.group, resource.version, resource.plural, resource.kind, resource.namespaced)
        for resource in resources
    ] == [
        ("", "v1", "pods", "Pod", True),
        ("g", "v2", "things", "Thing", True),
        ("g", "v1", "things", "Thing", True),
    ]
    assert missing == ["old/v1", "broken/v1"]
