"""The shortcuts for custom resources give the same results as the full passes."""

import itertools
from typing import Any

import pytest

from cluster.api.structural_schema import defaulting, values
from cluster.api.structural_schema.patterns import searcher

TYPES = [{}, *({"type": name} for name in ("string", "integer", "number", "boolean", "object"))]
KEYWORDS = [
    {}, {"maxLength": 2}, {"maxLength": 0}, {"minLength": 2}, {"format": "int32"}, {"format": "date"}, {"enum": [1]},
    {"minimum": 2}, {"nullable": True}, {"pattern": "^b"}, {"not": {}}, {"x-kubernetes-int-or-string": True},
]  # fmt: skip
VALUES = ["", "a", "abc", 0, 1, 2**31 - 1, 2**31, -(2**31), -(2**31) - 1, 2**63, 1.0, 1.5, True, None, {}, []]


def test_plain_scalars_are_judged_as_by_the_full_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    cases = list(itertools.product(TYPES, KEYWORDS, VALUES))
    quick = [values.validate(declared | more, value) for declared, more, value in cases]
    monkeypatch.setattr(values, "_is_plain_and_valid", lambda _schema, _value: False)
    assert quick == [values.validate(declared | more, value) for declared, more, value in cases]


def test_keywords_are_found_at_every_depth() -> None:
    inner = {"additionalProperties": {"items": {"default": 1}}}
    assert defaulting.keywords_of({"properties": {"enum": inner}}) == {"properties", *inner, "items", "default"}


def test_nested_nulls_are_dropped_unless_nullable() -> None:
    schema = {"properties": {"list": {"items": {"properties": {"a": {}, "b": {"nullable": True}}}}}}
    value: Any = {"list": [{"a": None, "b": None}]}
    defaulting.drop_nulls(schema, value)
    assert value == {"list": [{"b": None}]}


@pytest.mark.parametrize("length", [1, 1000])
def test_a_match_depends_on_the_pattern_and_the_text(length: int) -> None:
    results = [searcher(pattern)(text * length) for _, pattern, text in itertools.product(range(2), "ab", "ab")]
    assert results == [True, False, False, True] * 2
