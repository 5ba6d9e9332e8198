"""Tests the rules and selectors of webhooks and policies."""

from typing import Any

import pytest

from cluster.api import resources
from cluster.apiserver.matching.rules import Rule, Selectors, is_exempt
from cluster.apiserver.requests import AdmissionRequest, UserInfo
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from tests.fakes.object_store import FakeObjects

USER = UserInfo("u")


def request(
    resource: str = "pods",
    operation: str = "CREATE",
    subresource: str = "",
    namespace: str = "ns",
    name: str = "x",
    labels: Object | None = None,
    old: Object | None = None,
) -> AdmissionRequest:
    obj = {"metadata": {"labels": labels or {}}}
    definition = resources.named(resource)
    return AdmissionRequest(operation, definition, subresource, namespace, name, obj, old, USER)


def rule(**fields: Any) -> Rule:
    everything = {"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*/*"]}
    return Rule.of(everything | fields)


@pytest.mark.parametrize(
    ("given", "asked", "expected"),
    [
        ({}, request(), True),
        ({}, request("nodes", namespace=""), True),
        ({"operations": ["UPDATE"]}, request(), False),
        ({"apiGroups": [""]}, request("deployments.apps"), False),
        ({"apiVersions": ["v1beta1"]}, request(), False),
        ({"resources": ["pods"]}, request(), True),
        ({"resources": ["pods"]}, request(subresource="status"), False),
        ({"resources": ["pods/*"]}, request(), True),
        ({"resources": ["pods/*"]}, request(subresource="exec"), True),
        ({"resources": ["pods/exec"]}, request(), False),
        ({"resources": ["*"]}, request(subresource="status"), False),
        ({"resources": ["*"]}, request(), True),
        ({"resources": ["*/status"]}, request(subresource="status"), True),
        ({"scope": "Cluster"}, request(), False),
        ({"scope": "Cluster"}, request("namespaces", namespace="", name="ns"), True),
        ({"scope": "Namespaced"}, request("namespaces", namespace="", name="ns"), False),
        ({"scope": "Namespaced"}, request(), True),
        ({"resourceNames": ["y"]}, request(), False),
    ],
)
def test_rule_matching_agrees_with_upstream(given: Any, asked: AdmissionRequest, expected: bool) -> None:
    assert rule(**given).matches(asked) is expected


def test_rule_can_match_another_version() -> None:
    requested = request("horizontalpodautoscalers.autoscaling")
    other = resources.by_path("autoscaling", "v1", "horizontalpodautoscalers")
    only = rule(apiVersions=["v1"])

    assert requested.resource.version == "v2"
    assert (only.matches(requested), only.matches(requested, other)) == (False, True)


@pytest.mark.parametrize(
    ("labels", "old", "expected"), [({"a": "b"}, {}, True), ({}, {"a": "b"}, True), ({}, {}, False)]
)
def test_object_selector_matches_the_old_or_new_object(labels: Object, old: Object, expected: bool) -> None:
    selectors = Selectors.of({"objectSelector": {"matchLabels": {"a": "b"}}})

    assert selectors.match_object(request(labels=labels, old={"metadata": {"labels": old}})) is expected


def test_connect_options_never_match_an_object_selector() -> None:
    selectors = Selectors.of({"objectSelector": {"matchExpressions": [{"key": "a", "operator": "DoesNotExist"}]}})
    requested = request(operation="CONNECT", subresource="exec")
    requested.obj = {"kind": "PodExecOptions"}

    assert not selectors.match_object(requested)


async def test_namespace_is_matched_by_its_own_new_labels() -> None:
    selectors = Selectors.of({"namespaceSelector": {"matchLabels": {"a": "b"}}})
    stored = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ns", "labels": {"a": "b"}}}
    reader = FakeObjects(stored)

    assert await selectors.match_namespace(request(), reader)
    assert not await selectors.match_namespace(request("namespaces", namespace="", name="ns"), reader)
    assert await selectors.match_namespace(request("namespaces", "DELETE", namespace="", name="ns"), reader)
    assert await selectors.match_namespace(request("nodes", namespace=""), reader)
    with pytest.raises(NotFound):
        await selectors.match_namespace(request(namespace="nowhere"), reader)


def test_admission_configuration_is_exempt() -> None:
    assert is_exempt(request("validatingwebhookconfigurations.admissionregistration.k8s.io"))
    assert not is_exempt(request())
