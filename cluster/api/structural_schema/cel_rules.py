"""
x-kubernetes-validations: the CEL validation rules of CustomResourceDefinitions.

Source: k8s.io/apiextensions-apiserver, pkg/apiserver/schema/cel (validation.go, values.go).
"""

import asyncio
import base64
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import orjson

from cluster.api.cel import costs, estimates, sizes
from cluster.api.cel.environment import Environment, Program, dynamic
from cluster.api.cel.schema_types import SchemaTypes, escaped
from cluster.api.cel.times import read_duration, read_timestamp
from cluster.api.cel.values import (
    CelError,
    CompileError,
    CostExceededError,
    EvaluationError,
    Maybe,
    OpenObject,
    UnorderedList,
)
from cluster.api.structural_schema.values import Schema, item_key
from cluster.machinery import field_errors
from cluster.machinery.field_errors import FieldError
from cluster.machinery.json_values import json_equal
from cluster.machinery.memo import MIB, memoized, trimmed
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import CAUSE_LIMIT

KEY = "x-kubernetes-validations"
_ABSENT = object()
_REASONS = {"FieldValueForbidden": "Forbidden", "FieldValueRequired": "Required value"}
_META: Schema = {"type": "object", "properties": {"name": {"type": "string"}, "generateName": {"type": "string"}}}
_ROOT: Mapping[str, Schema] = {"apiVersion": {"type": "string"}, "kind": {"type": "string"}, "metadata": _META}


_RULES = dynamic("self", "oldSelf")
MAX_TYPED_LOCATIONS = 100
"""
The number of subschemas per CRD schema whose rules are type-checked, since each environment takes 3 ms to build. Rules
in further subschemas are compiled without types.
"""
EVALUATION_SECONDS = 0.5
"""
The CPU time limit for all rules of one write while they block the event loop. Upstream's cost limit also applies, but
this limit is reached first.
"""
THREAD_EVALUATION_SECONDS = 3.0
"""The limit for a large object, which is validated in a thread. It covers several rules at upstream's cost limit."""
_STRINGS = re.compile(r"""[rRbB]{0,2}("(?:\\.|[^"\\])*"?|'(?:\\.|[^'\\])*'?)""")
_OLD_SELF = re.compile(r"\boldSelf\b")


def uses_old(rule: str) -> bool:
    """Return whether this is a transition rule, which applies only to updates."""
    return "oldSelf" in rule and _OLD_SELF.search(_STRINGS.sub("", rule)) is not None


@dataclass(frozen=True, slots=True)
class RuleLocation:
    """A subschema that has rules, and its path in the root schema."""

    path: str
    schema: Schema
    root: bool
    count: int | None
    """The maximum number of occurrences in one object, or None if unbounded."""


def rule_locations(
    schema: Schema, path: str = "", *, root: bool = True, count: int | None = 1
) -> Iterator[RuleLocation]:
    """Yield every subschema that has rules."""
    if schema.get(KEY):
        yield RuleLocation(path, schema, root, count)
    for name, part in (schema.get("properties") or {}).items():
        yield from rule_locations(part, f"{path}.properties[{name}]", root=False, count=count)
    for key, bound in (("items", "maxItems"), ("additionalProperties", "maxProperties")):
        if isinstance(part := schema.get(key), dict):
            many = schema.get(bound)
            within = None if count is None or many is None else sizes.product(count, int(many))
            yield from rule_locations(part, f"{path}.{key}", root=False, count=within)


def validate_rules(schema: Schema, path: str, faulty: Sequence[str] = ()) -> list[FieldError]:
    """
    Validate a schema's rules: they must compile against their subschema's types and stay within the cost limits.

    `faulty` lists the fields that already have errors. Rules in subschemas that contain one are skipped.
    """
    errors: list[FieldError] = []
    costs_of: list[tuple[int, str]] = []
    for number, location in enumerate(rule_locations(schema)):
        if any(field.startswith(f"{path}{location.path}") for field in faulty):
            continue
        typed = _environments(location) if number < MAX_TYPED_LOCATIONS else (_RULES, _RULES)
        for index, entry in enumerate(location.schema[KEY]):
            field_path = f"{path}{location.path}.{KEY}[{index}]"
            environment = typed[bool(entry.get("optionalOldSelf"))]
            for key, wanted in (("rule", "bool"), ("messageExpression", "string")):
                expression = entry.get(key) or ""
                if expression.strip():
                    expression_errors, cost = _check_expression(
                        environment, f"{field_path}.{key}", expression, wanted, location
                    )
                    errors += expression_errors
                    costs_of.append((cost, f"{field_path}.{key}"))
    return errors + _over_total(costs_of, path)


MOST_EXPENSIVE = 4
"""The number of rules to report when the total estimated cost is too high."""


def _over_total(costs_of: list[tuple[int, str]], path: str) -> list[FieldError]:
    total_cost = sizes.total(*(cost for cost, _ in costs_of)) if costs_of else 0
    if total_cost <= estimates.SCHEMA_LIMIT:
        return []
    detail = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema"
    heavy = [entry for entry in costs_of if entry[0] >= estimates.SCHEMA_LIMIT // 100]
    worst = sorted(heavy, key=lambda entry: -entry[0])[:MOST_EXPENSIVE]
    subject = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema"
    text = estimates.exceeded(subject, total_cost, estimates.SCHEMA_LIMIT)
    return [
        *(field_errors.forbidden(field_path, detail) for _, field_path in worst),
        field_errors.forbidden(path, text),
    ]


def _environments(location: RuleLocation) -> tuple[Environment, Environment]:
    """Return the environments for rules with a plain and with an optional oldSelf."""
    return _typed(trimmed(orjson.dumps(location.schema, option=orjson.OPT_SORT_KEYS)), location.root)


# The same CRDs are applied repeatedly.
@memoized(
    "cel_schema_types", 16 * MIB, entry_limit=8 * MIB, size=lambda compiled, schema, _: compiled[0].size + len(schema)
)
def _typed(schema: bytes, root: bool) -> tuple[Environment, Environment]:
    types = SchemaTypes()
    own = types.add(orjson.loads(schema), root=root)
    # The checker cannot declare optional types, so uses of an optional oldSelf are checked at run time.
    return types.typed({"self": own, "oldSelf": own}), types.typed({"self": own, "oldSelf": "dyn"})


def _check_expression(
    environment: Environment, path: str, expression: str, wanted: str, location: RuleLocation
) -> tuple[list[FieldError], int]:
    """Compile an expression. Return its errors and its estimated cost per object."""
    subject = "messageExpression" if wanted == "string" else "cel expression"
    try:
        program = environment.compile(expression)
    except CompileError as error:
        return [field_errors.invalid(path, expression, f"compilation failed: {error}")], 0
    if program.result not in (wanted, "dyn"):
        return [field_errors.invalid(path, expression, f"{subject} must evaluate to a {wanted}")], 0
    bounds = sizes.of_schema(_with_root_fields(location))
    once = estimates.max_cost(program.checked.root, {"self": bounds, "oldSelf": bounds})
    count = sizes.max_cardinality(location.schema) if location.count is None else location.count
    cost = sizes.product(once, count)
    if cost <= estimates.RULE_LIMIT:
        return [], cost
    name = "estimated messageExpression cost" if wanted == "string" else "estimated rule cost"
    return [field_errors.forbidden(path, estimates.exceeded(name, cost, estimates.RULE_LIMIT))], cost


def _with_root_fields(location: RuleLocation) -> Schema:
    if not location.root:
        return location.schema
    return {**location.schema, "type": "object", "properties": {**(location.schema.get("properties") or {}), **_ROOT}}


def unsupported(schema: Schema) -> list[str]:
    """Return the rules that Hanse cannot enforce, each with the engine's error."""
    problems = []
    for location in rule_locations(schema):
        for entry in location.schema[KEY]:
            for expression in filter(None, (entry.get("rule"), entry.get("messageExpression"))):
                try:
                    _program(expression)
                except CompileError as error:
                    problems.append(f"{expression}: {str(error).splitlines()[0]}")
    return problems


def _program(expression: str) -> Program:
    return _RULES.compile(expression)


def _seconds_allowed() -> float:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return THREAD_EVALUATION_SECONDS
    return EVALUATION_SECONDS


class _Budget:
    """The remaining cost budget for the rules of one write."""

    def __init__(self) -> None:
        self.left = costs.REQUEST_BUDGET
        self.deadline = time.thread_time() + _seconds_allowed()

    def run(self, expression: str, variables: dict[str, Any]) -> Any:
        value, cost = _program(expression).evaluate(variables, min(self.left, costs.PER_CALL_LIMIT), self.deadline)
        self.left -= cost
        return value


def evaluate(schema: Schema, obj: Object, old: Object | None = None) -> list[FieldError]:
    """Evaluate all rules against an object and return the validation errors."""
    root = {**schema, "properties": {**(schema.get("properties") or {}), **_ROOT}}
    errors: list[FieldError] = []
    try:
        for rule_error in _check(root, obj, _ABSENT if old is None else old, "", _Budget()):
            errors.append(rule_error)
            if len(errors) > CAUSE_LIMIT:
                break
    except _BudgetExceededError as error:
        errors.append(error.error)
    return errors


class _BudgetExceededError(Exception):
    """A cost limit was exceeded, so no further rules are evaluated."""

    def __init__(self, error: FieldError) -> None:
        super().__init__(str(error))
        self.error = error


def _check(schema: Schema, value: Any, old: Any, path: str, budget: _Budget) -> Iterator[FieldError]:
    if value is None:
        return
    entries = schema.get(KEY) or ()
    if entries:
        unchanged = old is not _ABSENT and json_equal(value, old)
        variables: dict[str, Any] = {"self": cel_value(schema, value)}
        if old is not _ABSENT:
            variables["oldSelf"] = cel_value(schema, old)
        for entry in entries:
            about_change = uses_old(entry.get("rule") or "")
            optional = bool(entry.get("optionalOldSelf"))
            if about_change and old is _ABSENT and not optional:
                continue
            if unchanged and not about_change:
                continue  # ratcheting: unchanged values are not revalidated
            seen = variables
            if optional:
                seen = {**variables, "oldSelf": Maybe(variables.get("oldSelf"), "oldSelf" in variables)}
            yield from _run(entry, seen, path, budget, schema.get("type") or "", value)
    yield from _check_parts(schema, value, old, path, budget)


def _check_parts(schema: Schema, value: Any, old: Any, path: str, budget: _Budget) -> Iterator[FieldError]:
    if isinstance(value, dict):
        properties, rest = schema.get("properties") or {}, schema.get("additionalProperties")
        before = old if isinstance(old, dict) else {}
        for name, child in value.items():
            part = properties.get(name)
            if part is not None:
                if KEY in part or isinstance(child, (dict, list)):
                    below = f"{path}.{name}" if path else name
                    yield from _check(part, child, before.get(name, _ABSENT), below, budget)
            elif isinstance(rest, dict):
                yield from _check(rest, child, before.get(name, _ABSENT), f"{path}[{name}]", budget)
    elif isinstance(value, list) and isinstance(items := schema.get("items"), dict):
        keys = schema.get("x-kubernetes-list-map-keys") or ()
        earlier = (
            {item_key(schema, old_item): old_item for old_item in reversed(old) if isinstance(old_item, dict)}
            if keys and isinstance(old, list)
            else {}
        )
        for index, child in enumerate(value):
            previous = earlier.get(item_key(schema, child), _ABSENT) if earlier else _ABSENT
            yield from _check(items, child, previous, f"{path}[{index}]", budget)


def _run(
    entry: Mapping[str, Any], variables: dict[str, Any], path: str, budget: _Budget, kind: str, value: Any
) -> Iterator[FieldError]:
    """Evaluate one rule. As upstream, a rule that cannot be evaluated reports the type instead of the value."""
    rule, location = entry.get("rule") or "", path or "<nil>"
    shown = (entry.get("message") or rule).strip()
    try:
        if budget.run(rule, variables) is True:
            return
    except CompileError:
        return  # reported in the CRD's status
    except CostExceededError:
        text = f"no further validation rules will be run due to call cost exceeds limit for rule: {shown}"
        if budget.left < costs.PER_CALL_LIMIT:
            text = "validation failed due to running out of cost budget, no further validation rules will be run"
        raise _BudgetExceededError(field_errors.invalid(location, kind, text)) from None
    except EvaluationError as error:
        text = f"{error} evaluating rule: {shown}"
        if str(error).startswith("no such overload"):
            text = (
                f"'{error}': call arguments did not match a supported operator, function or macro signature "
                f"for rule: {shown}"
            )
        yield field_errors.invalid(location, kind, text)
        return
    if entry.get("fieldPath"):
        location = f"{path}{entry['fieldPath']}".removeprefix(".")
    reason = entry.get("reason") or "FieldValueInvalid"
    message, omitted = _message(entry, variables, budget), kind in ("object", "array")
    if reason in _REASONS:
        yield FieldError(reason, location, f"{_REASONS[reason]}: {message}")
    elif reason == "FieldValueDuplicate":
        yield FieldError(reason, location, "Duplicate value") if omitted else field_errors.duplicate(location, value)
    else:
        yield field_errors.invalid(location, field_errors.OMITTED if omitted else value, message)


def _message(entry: Mapping[str, Any], variables: dict[str, Any], budget: _Budget) -> str:
    expression = entry.get("messageExpression")
    if expression:
        try:
            text = budget.run(expression, variables)
        except (CompileError, CelError):
            text = None  # upstream falls back to the fixed message as well
        if isinstance(text, str) and text.strip() and "\n" not in text:
            return text.strip()
    message = (entry.get("message") or "").strip()
    return message or f"failed rule: {(entry.get('rule') or '').strip()}"


def cel_value(schema: Schema, value: Any) -> Any:
    """Convert a value for CEL: escaped field names, timestamps for times, and numbers of the declared type."""
    if value is None or (type(value) is str and "format" not in schema):
        return value
    if isinstance(value, dict):
        properties, rest = schema.get("properties") or {}, schema.get("additionalProperties")
        fields: dict[str, Any] = {}
        for name, inner in value.items():
            if name in properties:
                fields[escaped(name)] = cel_value(properties[name], inner)
            elif isinstance(rest, dict):
                fields[name] = cel_value(rest, inner)
            elif rest is True:
                fields[name] = cel_value({}, inner)
        return fields if len(fields) == len(value) else OpenObject(fields, _unknown_fields(value, properties))
    if isinstance(value, list):
        items = schema.get("items")
        converted = [cel_value(items if isinstance(items, dict) else {}, inner) for inner in value]
        if schema.get("x-kubernetes-list-type") in ("set", "map"):
            return UnorderedList(converted, [escaped(key) for key in schema.get("x-kubernetes-list-map-keys") or ()])
        return converted
    if isinstance(value, str):
        return _text_value(schema.get("format") or "", value)
    if schema.get("type") == "number" and not isinstance(value, bool):
        return float(value)
    if schema.get("type") == "integer" and isinstance(value, float):
        return int(value)
    return value


def _unknown_fields(value: dict[str, Any], properties: Schema) -> dict[str, Any]:
    return {name: inner for name, inner in value.items() if name not in properties}


def _text_value(form: str, text: str) -> Any:
    if form == "byte":
        return base64.b64decode(text)
    try:
        if form in ("date-time", "date"):
            return read_timestamp(text if form == "date-time" else f"{text}T00:00:00Z")
        if form == "duration":
            return read_duration(text)
    except EvaluationError:
        return text  # format validation reports this, or accepts a value that CEL cannot parse
    return text
