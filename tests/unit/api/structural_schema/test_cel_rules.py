"""CRD validation rules: what they reject, and with which messages."""

from typing import Any

import pytest

from cluster.api.cel.schema_types import escaped
from cluster.api.structural_schema.cel_rules import evaluate, unsupported, validate_rules


def schema(rule: str, **more: Any) -> dict[str, Any]:
    fields = {
        "n": {"type": "integer"},
        "f": {"type": "number"},
        "s": {"type": "string"},
        "my-field": {"type": "string"},
        "when": {"type": "string", "format": "date-time"},
        "long": {"type": "string", "format": "duration"},
        "list": {"type": "array", "items": {"type": "integer"}},
        "map": {"type": "object", "additionalProperties": {"type": "string"}},
    }
    spec = {"type": "object", "properties": fields, "x-kubernetes-validations": [{"rule": rule, **more}]}
    return {"type": "object", "properties": {"spec": spec}}


def rule_errors(rule: str, spec: dict[str, Any], old: dict[str, Any] | None = None, **more: Any) -> list[str]:
    before = None if old is None else {"spec": old}
    return [str(fault) for fault in evaluate(schema(rule, **more), {"spec": spec}, before)]


@pytest.mark.parametrize(
    "rule",
    [
        "self.n < 5 && self.s.startsWith('a')",
        "has(self.f) ? self.f > 0.5 : true",
        "self.my__dash__field == 'x'",
        "self.list.sum() == 3 && self.list.isSorted()",
        "self.s.indexOf('b') == 1",
        "self.s.find('[b-z]+') == 'bc'",
        "self.map.all(k, self.map[k] == 'v')",
        "self.when > timestamp('2020-01-01T00:00:00Z')",
        "self.long == duration('90m')",
        "isURL('https://a.example/x') && url('https://a.example:8/x').getHost() == 'a.example:8'",
        "!isURL('h://a:_[_]b') && !isURL('h://a:b')",
        "quantity('1Gi').isGreaterThan(quantity('1M')) && !isQuantity('x')",
        "isIP('10.0.0.1') && !isIP('10.0.0')",
        "self.?missing.orValue(3) == 3",
    ],
)
def test_passing_rule_reports_no_error(rule: str) -> None:
    spec = {
        "n": 1, "f": 1, "s": "abc", "my-field": "x", "list": [1, 2], "map": {"a-b": "v"},
        "when": "2024-01-01T00:00:00Z", "long": "1h30m",
    }  # fmt: skip
    assert unsupported(schema(rule)) == []
    assert rule_errors(rule, spec) == []


def test_failing_rule_reports_its_message_or_expression() -> None:
    assert rule_errors("self.n < 0", {"n": 1}) == ["spec: Invalid value: failed rule: self.n < 0"]
    assert rule_errors("self.n < 0", {"n": 1}, message="too much") == ["spec: Invalid value: too much"]
    assert rule_errors("self.n < 0", {"n": 1}, messageExpression="'n is ' + string(self.n)") == [
        "spec: Invalid value: n is 1"
    ]
    assert rule_errors("self.n < 0", {"n": 1}, message="no", reason="FieldValueForbidden", fieldPath=".n") == [
        "spec.n: Forbidden: no"
    ]


def test_rule_evaluation_error_is_reported() -> None:
    assert rule_errors("self.n < 0", {}) == [
        'spec: Invalid value: "object": no such key: n evaluating rule: self.n < 0'
    ]


@pytest.mark.parametrize(
    ("reason", "expected"),
    [("FieldValueInvalid", "n: Invalid value: -3: too small"), ("FieldValueDuplicate", "n: Duplicate value: -3")],
)
def test_failing_rule_on_a_scalar_shows_the_value(reason: str, expected: str) -> None:
    rules = [{"rule": "self > 0", "message": "too small", "reason": reason}]
    root = {"type": "object", "properties": {"n": {"type": "integer", "x-kubernetes-validations": rules}}}
    assert [str(error) for error in evaluate(root, {"n": -3})] == [expected]


def test_transition_rule_applies_only_to_updates() -> None:
    assert rule_errors("self.n >= oldSelf.n", {"n": 1}) == []
    assert rule_errors("self.n >= oldSelf.n", {"n": 1}, {"n": 2}, message="less") == ["spec: Invalid value: less"]
    optional = "!oldSelf.hasValue() || self.n >= oldSelf.value().n"
    assert rule_errors(optional, {"n": 1}, optionalOldSelf=True) == []
    assert len(rule_errors(optional, {"n": 1}, {"n": 2}, optionalOldSelf=True)) == 1


def test_unchanged_invalid_value_is_ratcheted() -> None:
    assert rule_errors("self.n < 0", {"n": 1}, {"n": 1}) == []


def test_syntax_error_and_unknown_function_are_reported() -> None:
    (fault,) = validate_rules(schema("self.n <"), "s")
    assert fault.field == "s.properties[spec].x-kubernetes-validations[0].rule"
    assert "compilation failed" in fault.message
    assert validate_rules(schema("semver('1.0.0').major() == 1"), "s") == []
    (reported,) = unsupported(schema("unknown('1.0.0') == 1"))
    assert "undeclared reference to 'unknown'" in reported
    assert unsupported(schema("self.n == 1")) == []


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("a", "a"),
        ("a-b", "a__dash__b"),
        ("a.b/c", "a__dot__b__slash__c"),
        ("a__b", "a__underscores__b"),
        ("namespace", "__namespace__"),
    ],
)
def test_field_names_are_escaped_as_identifiers(name: str, text: str) -> None:
    assert escaped(name) == text
