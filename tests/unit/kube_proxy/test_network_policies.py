from typing import Any

import pytest

from cluster.kube_proxy.network_policy.rules import PolicyRules
from cluster.machinery.objects import Key
from cluster.net.families import FAMILIES, Family
from tests.reachability import ADDRESSES, PODS, PORTS, RANGES, SCENARIOS, pod, policy, put_step, steps

DENY = {"podSelector": {}, "policyTypes": ["Ingress"]}
OWN_NAMESPACE = {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]}


def reached(rules: PolicyRules) -> set[tuple[str, str, str]]:
    return {
        (client, server, port)
        for client, source in ADDRESSES[rules.family].items()
        for server, destination in ADDRESSES[rules.family].items()
        for port in PORTS
        if rules.permits(source, destination, port[3:], int(port[:2]))
    }


@pytest.mark.parametrize("family", FAMILIES, ids=lambda family: family.name)
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario["name"])
def test_policies_allow_the_specified_traffic(scenario: dict[str, Any], family: Family) -> None:
    rules, before = PolicyRules("n1", RANGES[family]), None
    for step in steps(scenario, family):
        put_step(rules, before, step)
        assert reached(rules) == step.open
        before = step


@pytest.fixture
def rules() -> PolicyRules:
    policy_rules = PolicyRules("n1", "10.244.1.0/24")
    for name in "xyz":
        policy_rules.put_namespace(name, {"ns": name})
    for name in PODS:
        policy_rules.put_pod(Key(*name.split("/")), pod(name, {"pod": name[2:]}))
    return policy_rules


def change(rules: PolicyRules) -> str:
    rules.compile()
    text = rules.table.transaction()
    rules.table.applied()
    return text


def test_adding_a_pod_changes_only_a_few_elements(rules: PolicyRules) -> None:
    rules.put_policy(Key("x", "own"), policy("x/own", OWN_NAMESPACE))
    change(rules)
    elsewhere = pod("x/a", {"pod": "d"})
    elsewhere["spec"]["nodeName"], elsewhere["status"]["podIP"] = "n2", "10.244.2.2"
    rules.put_pod(Key("x", "d"), elsewhere)
    (line,) = change(rules).splitlines()
    assert line.startswith("add element ip hanse-policy peers-")
    assert line.endswith("{ 10.244.2.2 }")
    assert change(rules) == ""


def test_pods_with_the_same_rules_share_a_chain(rules: PolicyRules) -> None:
    rules.put_policy(Key("x", "deny"), policy("x/deny", DENY))
    rules.put_policy(Key("y", "deny"), policy("y/deny", DENY))
    assert change(rules).count("chain ingress-") == 1


def test_finished_pod_is_not_a_peer_and_its_address_can_be_reused(rules: PolicyRules) -> None:
    rules.put_policy(Key("x", "own"), policy("x/own", OWN_NAMESPACE))
    rules.compile()
    assert rules.permits(PODS["x/b"], PODS["x/a"], "tcp", 80)
    finished = pod("x/b", {"pod": "b"})
    finished["status"]["phase"] = "Succeeded"
    rules.put_pod(Key("x", "b"), finished)
    rules.compile()
    assert not rules.permits(PODS["x/b"], PODS["x/a"], "tcp", 80)


def test_an_address_belongs_to_the_pod_that_got_it_last(rules: PolicyRules) -> None:
    rules.put_policy(Key("x", "own"), policy("x/own", OWN_NAMESPACE))
    successor = pod("x/b", {"pod": "b"})
    successor["metadata"] |= {"namespace": "z", "name": "new"}
    rules.put_pod(Key("z", "new"), successor)
    rules.put_pod(Key("x", "b"), pod("x/b", {"pod": "b", "told": "late"}))
    rules.compile()
    assert not rules.permits(PODS["x/b"], PODS["x/a"], "tcp", 80)
    rules.put_pod(Key("x", "b"), None)
    rules.compile()
    assert not rules.permits(PODS["x/b"], PODS["x/a"], "tcp", 80)


def test_host_network_pods_match_no_selector(rules: PolicyRules) -> None:
    allow_all = {"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": {}}]}]}
    rules.put_policy(Key("x", "all"), policy("x/all", allow_all))
    on_host = pod("x/b", {"pod": "b"})
    on_host["spec"]["hostNetwork"], on_host["status"]["podIP"] = True, "192.0.2.1"
    rules.put_pod(Key("x", "host"), on_host)
    rules.compile()
    assert not rules.permits("192.0.2.1", PODS["x/a"], "tcp", 80)
    assert "192.0.2.1" not in rules.table.transaction()


def test_only_tightened_rules_recheck_open_connections(rules: PolicyRules) -> None:
    rules.compile()
    rules.tightened = False
    rules.put_pod(Key("x", "c"), None)
    rules.compile()
    assert not rules.tightened
    rules.put_policy(Key("x", "deny"), policy("x/deny", DENY))
    rules.compile()
    assert rules.tightened
    assert rules.isolated() == {PODS["x/a"], PODS["x/b"]}
