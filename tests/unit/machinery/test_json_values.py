"""JSON equality: a boolean is not a number, but 1 is 1.0."""

import orjson
import pytest
from hypothesis import given, strategies as st

from cluster.machinery.json_values import json_equal, json_key, plain_numbers

_SCALARS = st.sampled_from([None, True, False, 0, 1, 1.0, 0.0, 0.5, 10**16, 1e16, "", "1", "true", "1.0"])
_VALUES = st.recursive(
    _SCALARS, lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from("a1"), inner), max_leaves=4
)


def tagged(value):
    """Return a value that Python compares as JSON does."""
    if isinstance(value, dict):
        return {key: tagged(inner) for key, inner in value.items()}
    return [tagged(inner) for inner in value] if isinstance(value, list) else (isinstance(value, bool), value)


@given(_VALUES, _VALUES)
def test_equality_and_keys_agree_with_the_definition(left, right):
    assert json_equal(left, right) == (json_key(left) == json_key(right)) == (tagged(left) == tagged(right))


@pytest.mark.parametrize(
    ("left", "right", "expected"),
    [
        (1, True, False),
        ({"a": 1, "b": True}, {"a": True, "b": 1}, False),
        ([[0], 1.0], [[False], 1], False),
        ([2**70, 1], [2**70, True], False),
        ({"a": [1.0, 1e16], "b": True}, {"b": True, "a": [1, 10**16]}, True),
        ([2**70, "é"], [2**70, "é"], True),
    ],
)
def test_booleans_are_not_numbers(left, right, expected):
    assert json_equal(left, right) is expected
    assert (json_key(left) == json_key(right)) is expected


def test_a_whole_number_beyond_64_bits_stays_a_float_that_can_be_encoded():
    assert orjson.dumps(plain_numbers({"a": [1.0, 1e18, 1e20]})) == b'{"a":[1,1000000000000000000,1e+20]}'
