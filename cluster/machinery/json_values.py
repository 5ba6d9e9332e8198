"""
Equality of JSON values. Use it wherever no schema fixes a value's type: in Python, `1 == True` and `0 == False`.

As in JSON, 1 equals 1.0, and the order of an object's keys does not matter.
"""

import json
from typing import Any

import orjson

_LONG_FORM = 1e21
"""The magnitude from which Go uses exponent notation."""
_NUMBER_CHARACTERS = b"0123456789+-.eE"
_NUMBERED = (float, dict, list)


def json_equal(left: Any, right: Any) -> bool:
    if left is right:
        return True
    if left != right:
        return False
    if type(left) is str:
        return True
    if not isinstance(left, dict | list):
        return (type(left) is bool) == (type(right) is bool)
    # Only a boolean in place of a number can differ now. That shows in the encodings, even without their numbers.
    first, other = _encoded(left), _encoded(right)
    return first == other or first.translate(None, _NUMBER_CHARACTERS) == other.translate(None, _NUMBER_CHARACTERS)


def json_key(value: Any) -> bytes:
    """Return an encoding that is the same for equal values, for sets and dictionaries."""
    encoded = _encoded(value)
    has_floats = b".0" in encoded or b"e+" in encoded
    return _encoded(plain_numbers(json.loads(encoded), _LONG_FORM)) if has_floats else encoded


def plain_numbers(value: Any, limit: float = 2**63) -> Any:
    """Convert 1.0 to 1 below `limit`, as Go serializes it. Nested values change in place. orjson needs 64 bits."""
    if type(value) is float:
        return int(value) if value.is_integer() and abs(value) < limit else value
    if type(value) is dict:
        for key, inner in value.items():
            if type(inner) in _NUMBERED:
                value[key] = plain_numbers(inner, limit)
    elif type(value) is list:
        value[:] = [plain_numbers(inner, limit) if type(inner) in _NUMBERED else inner for inner in value]
    return value


def _encoded(value: Any) -> bytes:
    try:
        return orjson.dumps(value, option=orjson.OPT_SORT_KEYS)
    except orjson.JSONEncodeError:  # YAML can have an integer of more than 64 bits
        return json.dumps(value, sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode()


def contains(present: Any, wanted: Any) -> bool:
    """Return whether `present` includes everything in `wanted`. A server may have added fields, but no items."""
    if isinstance(wanted, dict):
        return isinstance(present, dict) and all(contains(present.get(key), value) for key, value in wanted.items())
    if isinstance(wanted, list):
        same = isinstance(present, list) and len(present) == len(wanted)
        return same and all(contains(item, other) for item, other in zip(present, wanted, strict=True))
    return json_equal(present, wanted)
