"""The published Gateway API CRDs are accepted unmodified, including their CEL rules."""

import pytest

from cluster.api import resources
from cluster.api.custom_resource import established
from cluster.api.defaults import apply_defaults
from cluster.api.gateway_api.kinds import ALL
from cluster.api.validation.extension.definitions import validate_definition_create
from cluster.apiserver.custom_resources.definitions import served, storage_version
from cluster.machinery.objects import copy_object
from tests.gateway_api import definitions

DEFINITIONS = {definition["metadata"]["name"]: definition for definition in definitions()}


@pytest.mark.parametrize("name", DEFINITIONS)
def test_published_crds_are_accepted(name: str) -> None:
    definition = copy_object(DEFINITIONS[name])
    apply_defaults(resources.named("customresourcedefinitions.apiextensions.k8s.io"), definition)
    definition["status"] = {"storedVersions": [storage_version(definition)]}
    assert [str(fault) for fault in validate_definition_create(definition)] == []


def test_every_supported_kind_has_a_crd() -> None:
    for kind in ALL:
        versions = served(established(DEFINITIONS[kind.qualified]))
        assert (kind.version, kind.kind, kind.namespaced) in [
            (resource.version, resource.kind, resource.namespaced) for resource in versions
        ]


def test_crd_rules_are_enforced() -> None:
    (gateway,) = (
        resource
        for resource in served(established(DEFINITIONS["gateways.gateway.networking.k8s.io"]))
        if resource.version == "v1"
    )
    obj = {
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": "Gateway",
        "metadata": {"name": "web", "namespace": "shop"},
        "spec": {"gatewayClassName": "hanse", "listeners": [{"name": "a", "port": 443, "protocol": "HTTPS"}]},
    }
    gateway.complete(obj)
    assert [fault.message for fault in gateway.validation_errors(obj)] == []
    obj["spec"]["listeners"].append({"name": "b", "port": 443, "protocol": "HTTPS"})  # type: ignore[index]
    (fault,) = gateway.validation_errors(obj)
    assert "Combination of port, protocol and hostname must be unique" in fault.message
