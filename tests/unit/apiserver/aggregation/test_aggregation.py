"""Tests the aggregator's pure decisions and its merging of discovery and OpenAPI documents."""

import datetime as dt
from typing import Any

import orjson
import pytest

from cluster.apiserver.aggregation import documents
from cluster.apiserver.aggregation.api_services import (
    LOCAL,
    PASSED,
    Availability,
    Backend,
    availability_from_endpoints,
    desired_api_services,
    next_changes,
    with_availability,
)
from cluster.apiserver.discovery.api_groups import AggregatedGroupVersion, Discovery
from cluster.apiserver.discovery.swagger import Swagger
from cluster.apiserver.metrics_api import kinds as metrics

NOW = dt.datetime(2026, 1, 2, tzinfo=dt.UTC)
BACKEND = Backend("ns", "s", 443)


def api_service(name: str, managed: str = "", **spec: Any) -> dict[str, Any]:
    labels = {"kube-aggregator.kubernetes.io/automanaged": managed} if managed else {}
    return {"metadata": {"name": name, "labels": labels}, "spec": spec}


WANTED = {"v1.g": api_service("v1.g", "true", group="g")}


@pytest.mark.parametrize(
    ("present", "at_start", "outcome"),
    [
        ({}, (), "create"),
        ({"v1.g": api_service("v1.g", "true", group="g")}, (), ""),
        ({"v1.g": api_service("v1.g", "true", group="other")}, (), "update"),
        ({"v1.g": api_service("v1.g", "", service={"name": "s"})}, (), ""),
        ({**WANTED, "v1.h": api_service("v1.h", "true")}, (), "delete"),
        ({**WANTED, "v1.h": api_service("v1.h")}, (), ""),
        ({**WANTED, "v1.h": api_service("v1.h", "onstart")}, (), ""),
        ({**WANTED, "v1.h": api_service("v1.h", "onstart")}, ("v1.h",), "delete"),
        ({**WANTED, "v1.apps": api_service("v1.apps", "onstart")}, ("v1.apps",), ""),
    ],
)
def test_only_automanaged_api_services_are_reconciled(
    present: dict[str, Any], at_start: tuple[str, ...], outcome: str
) -> None:
    changes = next_changes(present, WANTED, ["v1.apps"], at_start)

    by_operation = {"create": changes.create, "update": changes.update, "delete": changes.delete}
    assert [name for name, listed in by_operation.items() if listed] == ([outcome] if outcome else [])


def test_served_crd_versions_get_an_api_service_unless_built_in() -> None:
    versions = [{"name": "v1", "served": True}, {"name": "v2", "served": False}]
    definitions = [{"spec": {"group": group, "versions": versions}} for group in ("g", "apps")]

    assert list(desired_api_services(definitions, [("apps", "v1")])) == ["v1.g"]


def test_metrics_api_has_no_api_service() -> None:
    assert desired_api_services(metrics.definitions(), []) == {}


def test_condition_keeps_its_transition_time_while_status_is_unchanged() -> None:
    first = with_availability({"status": {}}, Availability("True", "Local", "old text"), NOW)
    assert first is not None
    second = with_availability(first, LOCAL, NOW + dt.timedelta(1))
    assert second is not None
    assert second["status"]["conditions"][0]["lastTransitionTime"] == "2026-01-02T00:00:00Z"
    assert with_availability(second, LOCAL, NOW + dt.timedelta(2)) is None
    third = with_availability(second, Availability("False", "ServiceNotFound", ""), NOW + dt.timedelta(3))
    assert third is not None
    assert third["status"]["conditions"][0]["lastTransitionTime"] == "2026-01-05T00:00:00Z"
    assert PASSED.passed


def test_external_name_service_must_be_probed() -> None:
    assert availability_from_endpoints(BACKEND, {"spec": {"type": "ExternalName"}}, []) is None


def test_missing_service_port_is_reported() -> None:
    condition = availability_from_endpoints(BACKEND, {"spec": {"type": "ClusterIP", "ports": [{"port": 80}]}}, [])

    assert condition == Availability("False", "ServicePortError", 'service/s in "ns" is not listening on port 443')


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"[]",
        b"no json",
        b"null",
        b'{"kind":"APIGroupDiscoveryList","items":{"a":1}}',
        b'{"kind":"APIGroupDiscoveryList","items":[1,null,{"versions":[3]}]}',
        b'{"paths":[],"definitions":1}',
        b'{"kind":"APIGroupDiscoveryList","items":[{"metadata":"g","versions":[]},{"metadata":{"name":"g"}}]}',
        b'{"paths":{"/apis/h/v1/x":{}},"definitions":{"a":3,"b":{"x-kubernetes-group-version-kind":[1]}}}',
        b'{"paths":{"apis/g/v1":[]}}',
        b'{"kind":"APIResourceList","resources":7}',
        b'{"paths":{"apis/g/v1":{"serverRelativeURL":"https://elsewhere/"}}}',
    ],
)
def test_malformed_documents_are_ignored(body: bytes) -> None:
    assert not documents.resources_of(body, "g", "v1")
    assert not documents.resources_of_list(body, "g", "v1")
    assert documents.index_entries(body, "g", "v1") == {}
    assert documents.version_2_part(body, "g", "v1") == b""


def test_too_deeply_nested_document_is_ignored() -> None:
    def nested(depth: int) -> bytes:
        definition = b'{"items":' * depth + b"{}" + b"}" * depth
        return b'{"paths":{"/apis/g/v1/x":{"$ref":"#/definitions/D"}},"definitions":{"D":%s}}' % definition

    assert documents.version_2_part(nested(20), "g", "v1")
    assert documents.version_2_part(nested(500), "g", "v1") == b""


def test_conflicting_definitions_are_renamed() -> None:
    own = Swagger({}, {"/a": b"{}"}, {"Ship": b'{"type":"string"}', "io.k8s.apimachinery.M": b"{}"})
    replaced = {
        "paths": {"/apis/g/v1/ships": {"$ref": "#/definitions/Ship"}},
        "definitions": {
            "Ship": {"items": {"$ref": "#/definitions/Ship"}, "x": {"$ref": "#/definitions/io.k8s.apimachinery.M"}},
            "io.k8s.apimachinery.M": {"description": "another text"},
        },
    }
    part = documents.version_2_part(orjson.dumps(replaced), "g", "v1")

    merged = orjson.loads(b"".join(documents.merge_version_2(own, [part]).chunks()))

    assert merged["definitions"]["Ship"] == {"type": "string"}
    assert merged["definitions"]["Ship_v2"]["items"] == {"$ref": "#/definitions/Ship_v2"}
    assert merged["definitions"]["io.k8s.apimachinery.M"] == {}
    assert merged["paths"]["/apis/g/v1/ships"] == {"$ref": "#/definitions/Ship_v2"}


def test_groups_and_versions_are_ordered_by_priority() -> None:
    aggregated = [
        AggregatedGroupVersion("a.example.com", "v1", 100, 10),
        AggregatedGroupVersion("b.example.com", "v1", 17900, 10),
        AggregatedGroupVersion("b.example.com", "v1alpha1", 17900, 20),
    ]
    groups = orjson.loads(Discovery([], "", aggregated).groups.body)["groups"]

    assert [group["name"] for group in groups] == ["b.example.com", "a.example.com"]
    assert groups[0]["preferredVersion"]["version"] == "v1alpha1"
