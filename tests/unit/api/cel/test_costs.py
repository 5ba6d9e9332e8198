"""The runtime cost of CEL expressions equals that of cel-go, the library that upstream uses."""

import pytest

from cluster.api.cel.environment import dynamic
from cluster.api.cel.values import CostExceededError
from cluster.api.structural_schema import cel_rules

NAMES = [f"n{number}" for number in range(10)]
SELF = {"items": [{"name": name} for name in NAMES], "names": NAMES, "labels": dict.fromkeys(NAMES, "v")}
UPSTREAM_COSTS = {
    "self.items.all(a, self.items.exists_one(b, a.name == b.name))": 593,
    "self.items.all(a, self.items.exists(b, a.name == b.name))": 585,
    "self.items.all(a, self.items.filter(b, a.name == b.name).size() == 1)": 713,
    "self.items.map(a, a.name).size() == 10": 145,
    "self.items.all(a, has(a.name))": 43,
    "self.items.all(a, !has(a.other) || a.other == 'x')": 53,
    "self.items.all(a, a.name in ['n0', 'n1', 'x', 'y'] || true)": 53,
    "self.items.all(a, (has(a.other) ? a.other : a.name) != '')": 53,
    "self.items.all(a, a.name.matches('^n[0-9]+$'))": 83,
    "self.items.all(a, a.name.startsWith('n') && a.name.size() < 5)": 103,
    "self.names.all(k, self.labels[k] == 'v')": 73,
    "self.labels.all(k, self.labels[k].size() > 0)": 83,
    "self.labels['n1'] == 'v'": 4,
    "self.items[0].name == 'n0'": 5,
    "['a', 'b', 'c'].all(x, x != 'd')": 16,
    "[self.names[0], 'b'].size() == 2": 15,
    "self.items.all(a, type(a.name) == string)": 73,
    "self.items.all(a, int('1') == 1)": 43,
    "self.items.all(a, duration('1h') > duration('1m'))": 43,
    "self.items.all(a, a.name + 'x' != 'y')": 73,
    "self.items.all(a, a.name.contains('n'))": 63,
}
"""Measured with the cel-go of Kubernetes 1.36, with optimization and free presence tests as in the API server."""


@pytest.mark.parametrize(("expression", "cost"), UPSTREAM_COSTS.items())
def test_cost_equals_upstream(expression, cost):
    assert dynamic("self").compile(expression).evaluate({"self": SELF}) == (True, cost)


def test_loop_that_is_free_upstream_is_limited():
    with pytest.raises(CostExceededError):
        dynamic("self").compile("self.exists_one(a, false)").evaluate({"self": [0] * 101}, 100)


def test_result_does_not_share_a_constant_list():
    program = dynamic("self").compile("[1, 2]")
    program.evaluate({})[0].append(3)
    assert program.evaluate({})[0] == [1, 2]


def test_400_unique_names_are_within_the_limits():
    item = {"type": "object", "properties": {"name": {"type": "string"}}}
    rules = [{"rule": "self.all(a, self.exists_one(b, a.name == b.name))"}]
    schema = {"properties": {"items": {"type": "array", "items": item, "x-kubernetes-validations": rules}}}

    assert cel_rules.evaluate(schema, {"items": [{"name": f"n{number}"} for number in range(400)]}) == []
