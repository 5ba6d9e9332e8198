"""A Service's addresses in a member, for the cases in tests/scenarios/federation_dns/addresses.yaml."""

from pathlib import Path
from typing import Any

import pytest

from cluster.net.node_addresses import PROVIDED_IPS
from federation.dns.addresses import MAX_NODES, facts_of, needs_nodes, node_addresses
from tests.scenario_files import read_yaml

CASES = read_yaml(Path(__file__).parents[2] / "scenarios/federation_dns/addresses.yaml")


def node(name: str, raw: dict[str, Any]) -> dict[str, Any]:
    addresses = [{"type": kind, "address": one} for kind in ("ExternalIP", "InternalIP") for one in raw.get(kind, ())]
    ready = {"type": "Ready", "status": "True" if raw.get("ready", True) else "False"}
    metadata = {"name": name, "labels": raw.get("labels", {})}
    spec = {"providerID": raw["providerID"]} if "providerID" in raw else {}
    return {"metadata": metadata, "spec": spec, "status": {"addresses": addresses, "conditions": [ready]}}


@pytest.mark.parametrize("case", CASES, ids=[case["name"] for case in CASES])
def test_service_has_the_expected_addresses(case: dict[str, Any]) -> None:
    service = {"spec": case["spec"], "status": {"loadBalancer": {"ingress": case.get("ingress", [])}}}
    nodes = [node(name, raw) for name, raw in case.get("nodes", {}).items()]
    source = case.get("source", "Auto")
    facts = facts_of(service, case.get("endpoints", ()), nodes if needs_nodes(service, source) else (), source)
    assert list(facts.addresses) == case.get("addresses", [])
    assert list(facts.hostnames) == case.get("hostnames", [])
    assert facts.ready == case.get("ready", 0)
    if "faults" in case:
        assert [fault.message for fault in facts.faults] == case["faults"]


def test_large_cluster_publishes_only_a_few_nodes() -> None:
    nodes = [node(f"n{number:03}", {"InternalIP": [f"10.0.0.{number}"]}) for number in range(100)]
    assert len(node_addresses(nodes)) == MAX_NODES


@pytest.mark.parametrize(
    ("status", "published"),
    [({}, "10.0.0.1"), ({"InternalIP": ["10.9.9.9"]}, "10.0.0.1"), ({"ExternalIP": ["192.0.2.1"]}, "192.0.2.1")],
)
def test_internal_address_outlives_a_rewritten_status(status: dict[str, Any], published: str) -> None:
    rewritten = node("n1", status)
    rewritten["metadata"]["annotations"] = {PROVIDED_IPS: "10.0.0.1"}
    assert node_addresses([rewritten]) == (published,)
