"""The federation's CRDs are well formed, have cluster-scoped counterparts and reject invalid objects."""

from typing import Any

import pytest

from cluster.api.custom_resource import CustomResource
from cluster.api.defaults.extension import default_custom_resource_definition
from cluster.api.structural_schema.structure import validate_schema
from cluster.api.validation.extension.definitions import validate_definition
from cluster.apiserver.custom_resources.definitions import served
from cluster.machinery.objects import copy_object
from federation.api.kinds import definitions

NAMES = [definition["metadata"]["name"] for definition in definitions()]


def kind(name: str) -> CustomResource:
    return served(next(one for one in definitions() if one["spec"]["names"]["kind"] == name))[0]


def validation_errors(name: str, spec: dict[str, Any]) -> list[str]:
    resource = kind(name)
    obj = {"apiVersion": resource.api_version, "kind": name, "metadata": {"name": "x"}, "spec": spec}
    resource.complete(obj)
    return [error.field for error in resource.validation_errors(obj)]


@pytest.mark.parametrize("definition", definitions(), ids=NAMES)
def test_definitions_are_valid(definition: dict[str, Any]) -> None:
    for version in definition["spec"]["versions"]:
        assert not validate_schema(version["schema"]["openAPIV3Schema"], "schema")
    stored = [version["name"] for version in definition["spec"]["versions"] if version["storage"]]
    whole = copy_object({**definition, "status": {"storedVersions": stored}})
    default_custom_resource_definition(whole)
    # The server's own API group may have no dot.
    assert [fault.field for fault in validate_definition(whole)] in ([], ["spec.group"])


def test_policies_and_placements_exist_in_namespaces_and_cluster_wide() -> None:
    scopes = {one["spec"]["names"]["kind"]: one["spec"]["scope"] for one in definitions()}
    for name in ("PropagationPolicy", "OverridePolicy", "DNSPolicy", "Placement"):
        assert (scopes[name], scopes[f"Cluster{name}"]) == ("Namespaced", "Cluster")
    assert scopes["Cluster"] == "Cluster"


def test_a_cluster_needs_an_address_and_keeps_its_identity() -> None:
    assert "spec.serverAddressByClientCIDRs" in validation_errors("Cluster", {})
    address = {"clientCIDR": "0.0.0.0/0", "serverAddress": "https://192.0.2.1:6443"}
    assert validation_errors("Cluster", {"serverAddressByClientCIDRs": [address]}) == []
    assert validation_errors("Cluster", {"syncMode": "Pull"}) == []


def test_policy_requires_a_selector_and_a_known_mode() -> None:
    assert validation_errors("PropagationPolicy", {"resourceSelectors": []}) == ["spec.resourceSelectors"]
    selector = {"apiVersion": "apps/v1", "kind": "Deployment"}
    wrong = {"resourceSelectors": [selector], "placement": {"replicaScheduling": {"mode": "Some"}}}
    # As upstream, the second error says that the CEL rules were not checked.
    assert validation_errors("PropagationPolicy", wrong) == ["spec.placement.replicaScheduling.mode", "<nil>"]
    assert validation_errors("ClusterPropagationPolicy", {"resourceSelectors": [selector]}) == []
