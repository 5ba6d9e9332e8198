"""Restart policies of single containers, and rules by exit code."""

from typing import Any

import pytest

from cluster.kubelet.pods.accessors import app_containers, init_containers, restarts
from cluster.machinery.objects import Object
from tests.unit.kubelet.pods.plan_inputs import EXITED, plan, pod, run


def rule(*values: int, action: str = "Restart", operator: str = "In") -> Object:
    return {"action": action, "exitCodes": {"operator": operator, "values": list(values)}}


def ruled(*rules: Object, policy: str = "", of_pod: str = "Never", init: bool = False) -> Object:
    container: dict[str, Any] = {"name": "main", "image": "i", "restartPolicyRules": list(rules)}
    if policy:
        container["restartPolicy"] = policy
    if init:
        return pod("app", init=(container,), restartPolicy=of_pod)
    return pod(restartPolicy=of_pod) | {"spec": {"restartPolicy": of_pod, "containers": [container]}}


@pytest.mark.parametrize(
    ("given", "code", "again"),
    [
        (ruled(rule(42), policy="Never"), 42, True),
        (ruled(rule(42), policy="Never"), 1, False),
        (ruled(rule(42, operator="NotIn"), policy="Never"), 1, True),
        (ruled(policy="Never", of_pod="Always"), 1, False),
        (ruled(policy="Always"), 0, True),
        (ruled(policy="OnFailure"), 0, False),
        (ruled(of_pod="Always"), 0, True),
        (ruled(rule(42), policy="Never", init=True), 42, True),
        (ruled(rule(0), policy="Never", init=True), 0, False),
    ],
)
def test_rule_overrides_container_policy_which_overrides_pod_policy(given: Object, code: int, again: bool) -> None:
    (container, *_) = [*init_containers(given), *app_containers(given)]
    assert restarts(given, container, code) is again


def test_one_exit_can_restart_all_containers() -> None:
    source = {"name": "a", "image": "i", "restartPolicy": "Never"}
    source["restartPolicyRules"] = [rule(42, action="RestartAllContainers")]
    restartable = pod("b", restartPolicy="Never")
    restartable["spec"]["containers"].insert(0, source)
    assert {r.name for r in plan(restartable, run("a", EXITED, 42), run("b")).reset} == {"a", "b"}
    assert plan(restartable, run("a", EXITED, 1), run("b")).reset == []
