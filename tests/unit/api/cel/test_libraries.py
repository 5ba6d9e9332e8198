"""CEL and the Kubernetes CEL libraries, tested from a table of scenarios."""

import time
from pathlib import Path
from typing import Any

import pytest

from cluster.api.cel import environment
from cluster.api.cel.authorizer import AuthorizationQuery, AuthorizationResult, AuthorizerValue, NeedsDecision
from cluster.api.cel.costs import PER_CALL_LIMIT
from cluster.api.cel.values import CelError, CompileError, CostExceededError
from tests.scenario_files import read_yaml

TABLE = read_yaml(Path(__file__).parents[3] / "scenarios/api/cel.yaml")
SELF = {"a": 1, "x": [1, 2, 3], "s": "hello", "m": {"k": 1}, "t": "2020-01-31T12:30:45.678Z", "f": 1.5, "none": None}
NAMES = environment.dynamic("self", authorizer="kubernetes.authorization.Authorizer")


def value(expression: str, **variables: Any) -> Any:
    return NAMES.compile(expression).evaluate({"self": SELF, **variables})[0]


@pytest.mark.parametrize("expression", [text for group in TABLE["true"].values() for text in group])
def test_functions_match_documentation(expression: str) -> None:
    for part in expression.split(" && "):
        # Also evaluate each operand, so that a failure names it.
        if part.count("(") == part.count(")") and part.count("'") % 2 == 0 and part.count("[") == part.count("]"):
            assert value(part) is True, part
    assert value(expression) is True


@pytest.mark.parametrize(("expression", "why"), TABLE["errors"].items())
def test_evaluation_error_messages(expression: str, why: str) -> None:
    with pytest.raises(CelError) as caught:
        value(expression)
    assert str(caught.value) == why


@pytest.mark.parametrize(("expression", "why"), TABLE["refused"].items())
def test_invalid_expression_is_rejected(expression: str, why: str) -> None:
    with pytest.raises(CompileError) as caught:
        NAMES.compile(expression)
    assert str(caught.value).split("\n")[0].startswith(why)


def test_authorizer_decision_is_requested_between_evaluations() -> None:
    expression = (
        "authorizer.serviceAccount('ns', 'a').group('apps').resource('deployments').subresource('scale')"
        ".namespace('ns').name('n').check('update').allowed()"
    )
    query = AuthorizationQuery(("ns", "a"), "", "apps", "deployments", "scale", "ns", "n", "update")
    with pytest.raises(NeedsDecision) as needed:
        value(expression, authorizer=AuthorizerValue({}))
    assert needed.value.question == query
    known = {query: AuthorizationResult(True, "because")}
    assert value(expression, authorizer=AuthorizerValue(known)) is True
    assert value(expression.replace("allowed", "reason"), authorizer=AuthorizerValue(known)) == "because"
    with pytest.raises(NeedsDecision):
        value("authorizer.path('/healthz').check('get').errored()", authorizer=AuthorizerValue({}))


@pytest.mark.parametrize(
    "expression",
    [
        "self.l.all(a, self.l.all(b, self.l.all(c, a + b + c >= 0)))",
        "self.l.map(a, self.l.map(b, string(a) + string(b))).size() > 0",
        "self.l.all(a, self.l.all(b, self.text.matches('(a?){50}a{50}') || true))",
        "self.l.all(a, sets.contains(self.l, self.l))",
        "self.l.all(a, self.l.map(b, self.text.replace('a', self.text)).size() > 0)",
        "self.l.all(a, self.l.all(b, [self.l, self.l] == [self.l, self.l]))",
    ],
)
def test_expensive_expression_stops_at_cost_limit(expression: str) -> None:
    hostile = {"l": list(range(1000)), "text": "a" * 1000}
    program = NAMES.compile(expression)
    with pytest.raises(CostExceededError, match="actual cost limit exceeded"):
        program.evaluate({"self": hostile}, PER_CALL_LIMIT, time.thread_time() + 0.05)
    with pytest.raises(CostExceededError, match="operation cancelled: actual cost limit exceeded"):
        program.evaluate({"self": hostile}, 20_000)


def test_growing_values_are_charged() -> None:
    doubled = NAMES.compile("self + self")
    for start in ("a", b"a", [1]):
        value: Any = start
        for _ in range(60):
            try:
                value, _ = doubled.evaluate({"self": value}, 100_000)
            except CostExceededError:
                break
        assert 10_000 < len(value) < 2_000_000


@pytest.mark.parametrize("deep", [" + ".join(["1"] * 2_000), "(" * 2_000 + "1" + ")" * 2_000, "!" * 5_000 + "true"])
def test_deeply_nested_expression_does_not_crash(deep: str) -> None:
    try:
        assert NAMES.compile(deep).evaluate({})[0] is not None
    except CompileError as error:
        assert "recursion" in str(error)  # noqa: PT017


def test_null_type_is_shown_as_null_in_messages() -> None:
    assert environment.dynamic().compile("null").result == "null_type"
    with pytest.raises(CompileError, match=r"applied to '\(bool, string, null\)'"):
        environment.dynamic().compile("true ? 'yes' : null")
