"""
Validate a value against its schema, with upstream's error messages.

Source: k8s.io/kube-openapi, pkg/validation/validate (order of the checks) and pkg/validation/errors (messages);
k8s.io/apiextensions-apiserver, pkg/apiserver/validation (conversion to the causes of a 422).
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

import orjson

from cluster.api.structural_schema import formats
from cluster.api.structural_schema.patterns import searcher
from cluster.machinery import field_errors
from cluster.machinery.field_errors import FieldError
from cluster.machinery.json_values import json_equal, json_key
from cluster.machinery.status_errors import CAUSE_LIMIT, shortened

Schema = Mapping[str, Any]

_INT_LIMITS = {"int32": 2**31, "int64": 2**63, "": 2**63}


@dataclass(slots=True)
class _Result:
    errors: list[FieldError] = field(default_factory=list)
    matches: int = 0
    """The number of subschemas checked. If no alternative matches, the errors of the one with the most are reported."""

    def merge(self, other: "_Result") -> None:
        if len(self.errors) <= CAUSE_LIMIT:
            self.errors += other.errors
        self.matches += other.matches


class _Absent:
    """There is no earlier value to compare with."""


_ABSENT = _Absent()
_PLAIN_KEYWORDS = frozenset({"type", "description", "default", "nullable", "format", "maxLength"})


def validate(schema: Schema, value: Any, path: str = "", old: Any = _ABSENT) -> list[FieldError]:
    """
    Validate a value.

    Args:
        path: The value's field path, empty for the root.
        old: The value before an update. Unchanged parts are not validated (ratcheting).
    """
    return _check(schema, value, path, old).errors


def _check(schema: Schema, value: Any, path: str, old: Any = _ABSENT) -> _Result:
    result = _Result(matches=1)
    if _is_plain_and_valid(schema, value) or (old is not _ABSENT and json_equal(value, old)):
        return result
    errors = result.errors
    types = _types(schema)
    if value is None:
        if types and not schema.get("nullable"):
            errors.append(_wrong_type(path, types, "null"))
        errors += _check_enum(schema, value, path)
        return result
    errors += _check_type(types, schema, value, path)
    _check_alternatives(schema, value, path, result)
    match value:
        case bool():
            pass
        case str():
            errors += _check_string(schema, value, path)
        case int() | float():
            errors += _check_number(schema, value, path)
        case list():
            _check_list(schema, value, path, result, old)
        case _:
            pass
    errors += _check_enum(schema, value, path)
    if isinstance(value, dict):
        _check_object(schema, value, path, result, old)
    return result


def _is_plain_and_valid(schema: Schema, value: Any) -> bool:
    """Accept the most frequent values without the full checks: scalars with a type and at most a maximum length."""
    if not _PLAIN_KEYWORDS.issuperset(schema):
        return False
    declared = schema.get("type")
    if type(value) is str:
        longest = schema.get("maxLength")
        return declared == "string" and "format" not in schema and (longest is None or len(value) <= longest)
    if type(value) is int:
        return declared == "integer" and -(2**31) <= value < 2**31
    return type(value) is bool and declared == "boolean"


def _types(schema: Schema) -> tuple[str, ...]:
    if schema.get("x-kubernetes-int-or-string"):
        return "integer", "string"
    declared = schema.get("type")
    return (declared,) if declared else ()


def type_name(value: Any) -> str:
    match value:
        case None:
            return "null"
        case bool():
            return "boolean"
        case str():
            return "string"
        case int():
            return "integer"
        case float():
            return "number"
        case list():
            return "array"
        case _:
            return "object"


def _wrong_type(path: str, types: Sequence[str], actual_type: str) -> FieldError:
    wanted = ",".join(types)
    text = f"{path} in body must be of type {wanted}: {field_errors.quoted(actual_type)}"
    return field_errors.type_invalid(_error_path(path), actual_type, text)


def _error_path(path: str) -> str:
    return path.removeprefix(".") or "<nil>"


def _check_type(types: Sequence[str], schema: Schema, value: Any, path: str) -> list[FieldError]:
    actual_type = type_name(value)
    if not types or actual_type in types:
        return []
    if actual_type == "integer" and "number" in types:
        return []
    if isinstance(value, float) and value.is_integer() and "integer" in types:
        return []
    return [_wrong_type(path, types, actual_type)]


def _check_enum(schema: Schema, value: Any, path: str) -> list[FieldError]:
    allowed = schema.get("enum")
    if not allowed or any(json_equal(value, choice) for choice in allowed):
        return []
    shown = [
        choice if isinstance(choice, str) else orjson.dumps(choice, option=orjson.OPT_SORT_KEYS).decode()
        for choice in allowed
    ]
    return [field_errors.not_supported(_error_path(path), value, shown)]


def _check_string(schema: Schema, value: str, path: str) -> list[FieldError]:
    errors: list[FieldError] = []
    location = _error_path(path)
    longest, shortest, pattern = schema.get("maxLength"), schema.get("minLength"), schema.get("pattern")
    if longest is not None and len(value) > longest:
        errors.append(field_errors.too_long(location, longest))
    elif shortest is not None and len(value) < shortest:
        errors.append(field_errors.invalid(location, value, f"{path} in body should be at least {shortest} chars long"))
    elif pattern and not searcher(pattern)(value):
        errors.append(field_errors.invalid(location, value, f"{path} in body should match '{pattern}'"))
    name = schema.get("format")
    if name and not formats.fits(name, value):
        text = f"{path} in body must be of type {name}: {field_errors.quoted(value)}"
        errors.append(field_errors.type_invalid(location, value, text))
    return errors


def _check_number(schema: Schema, value: int | float, path: str) -> list[FieldError]:
    errors: list[FieldError] = []
    location = _error_path(path)

    def refuse(text: str) -> None:
        errors.append(field_errors.invalid(location, value, f"{path} in body {text}"))

    def fits(number: int | float, subject: str) -> None:
        """Report an error if the number does not fit the Go type of the schema's format."""
        name = schema.get("format") or ""
        limit = _INT_LIMITS.get(name, 2**63)
        if schema.get("type") == "integer" and not (float(number).is_integer() and -limit <= number < limit):
            format_note = f"with format {name}" if name else "(default format)"
            errors.append(
                field_errors.invalid("<nil>", "", f"{subject} value must be of type integer {format_note} in {path}")
            )

    fits(value, "Checked")

    def shown(limit: int | float) -> str:
        return str(int(limit)) if isinstance(value, int) and limit == int(limit) else go_number(limit)

    factor = schema.get("multipleOf")
    if factor and not _is_multiple(value, factor):
        refuse(f"should be a multiple of {shown(factor)}")
    highest, lowest = schema.get("maximum"), schema.get("minimum")
    if highest is not None:
        if schema.get("exclusiveMaximum") and value >= highest:
            refuse(f"should be less than {shown(highest)}")
        elif value > highest:
            refuse(f"should be less than or equal to {shown(highest)}")
    if lowest is not None:
        if schema.get("exclusiveMinimum") and value <= lowest:
            refuse(f"should be greater than {shown(lowest)}")
        elif value < lowest:
            refuse(f"should be greater than or equal to {shown(lowest)}")
    return errors


def _is_multiple(value: int | float, factor: int | float) -> bool:
    if isinstance(value, float) and not math.isfinite(value):
        return False
    return Decimal(str(value)) % Decimal(str(factor)) == 0


def go_number(value: int | float) -> str:
    """A float64 as Go's %v writes it: `1`, `0.5`, `1e+06`."""
    number = float(value)
    exponent = math.floor(math.log10(abs(number))) if number else 0
    if -5 < exponent < 21:
        return str(int(number)) if number.is_integer() and exponent < 6 else _plain_or_scientific(number, exponent)
    return _scientific(number)


def _plain_or_scientific(number: float, exponent: int) -> str:
    return repr(number) if exponent < 6 else _scientific(number)


def _scientific(number: float) -> str:
    digits = len(repr(abs(number)).split("e")[0].replace(".", "").strip("0")) or 1
    return f"{number:.{digits - 1}e}"


def _check_list(schema: Schema, value: list[Any], path: str, result: _Result, old: Any) -> None:
    location, count = _error_path(path), len(value)
    items = schema.get("items")
    if isinstance(items, dict):
        before = _by_key(schema, old)
        for index, item in enumerate(value):
            result.merge(
                _check(
                    items, item, f"{path}[{index}]", before.get(item_key(schema, item), _ABSENT) if before else _ABSENT
                )
            )
    fewest, most = schema.get("minItems"), schema.get("maxItems")
    if fewest is not None and count < fewest:
        text = f"{path} in body should have at least {fewest} items"
        result.errors.append(field_errors.invalid(location, count, text))
    if most is not None and count > most:
        result.errors.append(field_errors.too_many(location, count, most))
    if schema.get("uniqueItems") and _has_duplicates(value):
        text = f"{path} in body shouldn't contain duplicates"
        result.errors.append(field_errors.invalid(location, "", text))


def item_key(schema: Schema, item: Any) -> bytes:
    """Return the identity of an item in a map-type list."""
    keys = schema.get("x-kubernetes-list-map-keys") or ()
    return json_key({key: item.get(key) for key in keys}) if isinstance(item, dict) else b""


def _by_key(schema: Schema, old: Any) -> Mapping[bytes, Any]:
    """Return the old items of a map-type list by key. Items of other lists cannot be correlated."""
    if schema.get("x-kubernetes-list-type") != "map" or not isinstance(old, list):
        return {}
    return {item_key(schema, item): item for item in old if isinstance(item, dict)}


def _has_duplicates(items: Sequence[Any]) -> bool:
    seen: set[bytes] = set()
    for item in items:
        key = json_key(item)
        if key in seen:
            return True
        seen.add(key)
    return False


def _check_object(schema: Schema, value: dict[str, Any], path: str, result: _Result, old: Any) -> None:
    location, count = _error_path(path), len(value)
    fewest, most = schema.get("minProperties"), schema.get("maxProperties")
    if fewest is not None and count < fewest:
        text = f"{path} in body should have at least {fewest} properties"
        result.errors.append(field_errors.invalid(location, count, text))
    if most is not None and count > most:
        result.errors.append(field_errors.too_many(location, count, most))
    properties = schema.get("properties") or {}
    rest = schema.get("additionalProperties")
    before = old if isinstance(old, dict) else {}
    for name, child in value.items():
        inner = properties.get(name)
        if inner is None:
            inner = rest if isinstance(rest, dict) else None
        if inner is not None:
            result.merge(_check(inner, child, shortened(f"{path}.{name}" if path else name), before.get(name, _ABSENT)))
    for name in schema.get("required") or ():
        if name not in value:
            result.errors.append(field_errors.required(_error_path(f"{path}.{name}")))


def _check_alternatives(schema: Schema, value: Any, path: str, result: _Result) -> None:
    def refuse(text: str) -> None:
        result.errors.append(field_errors.invalid("<nil>", "", f"{field_errors.quoted(path)} must {text}"))

    if options := schema.get("anyOf"):
        tried = [_check(option, value, path) for option in options]
        if all(outcome.errors for outcome in tried):
            refuse("validate at least one schema (anyOf)")
            result.merge(max(tried, key=lambda outcome: outcome.matches))
    if options := schema.get("oneOf"):
        tried = [_check(option, value, path) for option in options]
        fitting = sum(not outcome.errors for outcome in tried)
        if fitting == 0:
            refuse("validate one and only one schema (oneOf). Found none valid")
            result.merge(max(tried, key=lambda outcome: outcome.matches))
        elif fitting > 1:
            refuse(f"validate one and only one schema (oneOf). Found {fitting} valid alternatives")
    if options := schema.get("allOf"):
        tried = [_check(option, value, path) for option in options]
        fitting = sum(not outcome.errors for outcome in tried)
        for branch in tried:
            result.merge(branch)
        if fitting < len(tried):
            refuse("validate all the schemas (allOf)" + ("" if fitting else ". None validated"))
    forbidden = schema.get("not")
    if forbidden is not None and not _check(forbidden, value, path).errors:
        refuse("not validate the schema (not)")
