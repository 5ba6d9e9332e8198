"""Tests request classification with the bootstrap FlowSchemas."""

import json
from pathlib import Path

import pytest

import cluster.api
from cluster.apiserver.flow_control import schemas
from cluster.apiserver.requests import Attributes, UserInfo

BOOTSTRAP = json.loads((Path(cluster.api.__file__).parent / "tables" / "bootstrap_objects.json").read_text())
FLOW_SCHEMAS = [schemas.read_schema(obj) for obj in BOOTSTRAP if obj["kind"] == "FlowSchema"]
LEVELS = [obj["metadata"]["name"] for obj in BOOTSTRAP if obj["kind"] == "PriorityLevelConfiguration"]
AUTHENTICATED = ("system:authenticated",)


def user(name: str, *groups: str) -> UserInfo:
    return UserInfo(name, (*groups, *AUTHENTICATED))


def request(who: UserInfo, verb: str, resource: str = "", **what: str) -> Attributes:
    return Attributes(who, verb, resource=resource, version="v1", **what)


NODE = user("system:node:n1", "system:nodes")
MANAGER = user("system:kube-controller-manager")
ACCOUNT = user("system:serviceaccount:kube-system:coredns", "system:serviceaccounts")
WORKLOAD = user("system:serviceaccount:shop:cart", "system:serviceaccounts")
ALICE = user("alice")
CASES = [
    ("the group of masters is exempt", request(user("root", "system:masters"), "list", "pods"), "exempt", ""),
    ("probes are exempt", request(ALICE, "get", path="/readyz"), "probes", ""),
    ("a node's lease", request(NODE, "update", "leases", group="coordination.k8s.io", namespace="kube-node-lease"),
     "system-node-high", "system:node:n1"),
    ("a node's own status", request(NODE, "patch", "nodes", subresource="status", name="n1"),
     "system-node-high", "system:node:n1"),
    ("a node's pods", request(NODE, "list", "pods"), "system-nodes", "system:node:n1"),
    ("leader election", request(MANAGER, "update", "leases", group="coordination.k8s.io", namespace="kube-system"),
     "system-leader-election", "system:kube-controller-manager"),
    ("a controller has one flow per namespace", request(MANAGER, "create", "pods", namespace="shop"),
     "kube-controller-manager", "shop"),
    ("accounts of the system", request(ACCOUNT, "list", "services"), "kube-system-service-accounts", ""),
    ("accounts of workloads", request(WORKLOAD, "get", "configmaps", namespace="shop"),
     "service-accounts", "system:serviceaccount:shop:cart"),
    ("any other user", request(ALICE, "get", "pods", namespace="shop"), "global-default", "alice"),
    ("pages", request(ALICE, "get", path="/version"), "global-default", "alice"),
]  # fmt: skip


@pytest.mark.parametrize(("asked", "schema", "flow"), [case[1:] for case in CASES], ids=[case[0] for case in CASES])
def test_a_request_belongs_to_the_first_schema_that_matches(asked: Attributes, schema: str, flow: str) -> None:
    matched = next(candidate for candidate in schemas.in_order(FLOW_SCHEMAS, LEVELS) if candidate.matches(asked))
    assert (matched.name, matched.flow_of(asked)) == (schema, flow)


def test_mandatory_schemas_apply_without_objects() -> None:
    assert [schema.name for schema in schemas.in_order([], [])] == ["exempt", "catch-all"]


def test_schema_with_a_missing_level_is_skipped() -> None:
    ordered = schemas.in_order(FLOW_SCHEMAS, [level for level in LEVELS if level != "global-default"])
    requested = request(ALICE, "get", "pods")
    assert next(schema for schema in ordered if schema.matches(requested)).name == "catch-all"
