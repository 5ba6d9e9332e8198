"""
Shared validation for resource.k8s.io: device and attribute names, selectors, configurations and taints.

Source: k8s.io/kubernetes, pkg/apis/resource/validation/validation.go.
"""

import re
from collections.abc import Callable, Sequence
from typing import Any

import orjson

from cluster.api.cel.device_selectors import environment
from cluster.api.cel.values import CompileError
from cluster.api.validation.rules import Errors, each, listed, named, one_of, required_name, text
from cluster.api.validation.storage.csi import driver_name
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.machinery.repetitions import with_repetitions

SELECTORS = 32
CONFIGURATIONS = 32
_EXPRESSION_LIMIT = _PARAMETERS_LIMIT = 10 * 1024
_POOL_LIMIT, _ID_LIMIT = 253, 32
_BINDING_LIMIT = 4
_EFFECTS = ("NoExecute", "NoSchedule", "None")
_IDENTIFIER = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_IDENTIFIER_ERROR = (
    "a valid C identifier must start with alphabetic character or '_', followed by a string of alphanumeric characters "
    f"or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName', regex used for validation is '{_IDENTIFIER.pattern}')"
)


def limited(path: str, entries: Sequence[Any], limit: int, check: Callable[[str, Any], Errors]) -> Errors:
    """Validate each entry of a list. A list over the limit gets only a "too many" error."""
    if len(entries) > limit:
        return [field_errors.too_many(path, len(entries), limit)]
    return each(path, entries, check)


def distinct(
    path: str, entries: Sequence[Any], limit: int, check: Callable[[str, Any], Errors], key: Callable[[Any], Any]
) -> Errors:
    """Like `limited`, but also require unique keys."""
    errors = limited(path, entries, limit, check)
    if len(entries) > limit:
        return errors
    seen: set[Any] = set()
    for index, entry in enumerate(entries):
        identity = key(entry)
        if identity in seen:
            errors.append(field_errors.duplicate(f"{path}[{index}]", identity))
        seen.add(identity)
    return errors


def pool_name(path: str, name: str) -> Errors:
    if not name:
        return [field_errors.required(path)]
    errors = [field_errors.too_long(path, _POOL_LIMIT)] if len(name) > _POOL_LIMIT else []
    return errors + [error for part in name.split("/") for error in named(path, part, names.dns_subdomain)]


def device_name(path: str, name: str) -> Errors:
    return named(path, name, names.dns_label)


def qualified_name(path: str, name: str) -> Errors:
    """`model` or `gpu.example.com/model`."""
    parts = name.split("/")
    if len(parts) == 1:
        return _identifier(path, name)
    if len(parts) > 2:
        return []
    domain, rest = parts
    errors = driver_name(path, domain) if domain else [field_errors.invalid(path, "", "the domain must not be empty")]
    if not rest:
        return [*errors, field_errors.invalid(path, "", "the name must not be empty")]
    return errors + _identifier(path, rest)


def fully_qualified_name(path: str, name: str) -> Errors:
    errors = qualified_name(path, name)
    if "/" not in name:
        detail = "a fully qualified name must be a domain and a name separated by a slash"
        errors.append(field_errors.invalid(path, name, detail))
    return errors


def _identifier(path: str, name: str) -> Errors:
    errors = [field_errors.too_long(path, _ID_LIMIT)] if len(name) > _ID_LIMIT else []
    return errors if _IDENTIFIER.fullmatch(name) else [*errors, field_errors.invalid(path, name, _IDENTIFIER_ERROR)]


def check_selector(path: str, selector: Object) -> Errors:
    cel = selector.get("cel")
    if cel is None:
        return [field_errors.required(f"{path}.cel")]
    location, expression = f"{path}.cel.expression", text(cel, "expression")
    if len(expression) > _EXPRESSION_LIMIT:
        return [field_errors.too_long(location, _EXPRESSION_LIMIT)]
    try:
        result = environment().compile(expression).result
    except CompileError as error:
        return [field_errors.invalid(location, expression, f"compilation failed: {error}")]
    if result in ("bool", "dyn"):
        return []
    detail = f"must evaluate to bool or the unknown type, not {result}"
    return [field_errors.invalid(location, expression, detail)]


def check_configuration(path: str, holder: Object) -> Errors:
    """Validate an opaque configuration, which is passed to the driver unchanged."""
    opaque = holder.get("opaque")
    if opaque is None:
        return [field_errors.required(f"{path}.opaque")]
    errors = driver_name(f"{path}.opaque.driver", text(opaque, "driver"))
    return errors + raw_object(f"{path}.opaque.parameters", opaque.get("parameters"))


def raw_object(path: str, value: Any) -> Errors:
    if value is None:
        return [field_errors.required(path)]
    if len(orjson.dumps(value)) > _PARAMETERS_LIMIT:
        return [field_errors.too_long(path, _PARAMETERS_LIMIT)]
    if not isinstance(value, dict):
        return [field_errors.invalid(path, "<value omitted>", "must be a valid JSON object")]
    return []


def check_taint(path: str, taint: Object) -> Errors:
    errors = named(f"{path}.key", text(taint, "key"), names.qualified_name)
    errors += named(f"{path}.value", text(taint, "value"), names.label_value)
    if not text(taint, "effect"):
        return [*errors, field_errors.required(f"{path}.effect")]
    return errors + one_of(f"{path}.effect", text(taint, "effect"), _EFFECTS)


def check_toleration(path: str, toleration: Object) -> Errors:
    key, value, operator = (text(toleration, name) for name in ("key", "value", "operator"))
    errors = named(f"{path}.key", key, names.qualified_name) if key else []
    if operator == "Exists":
        if value:
            errors.append(field_errors.invalid(f"{path}.value", value, "must be empty for operator `Exists`"))
    elif operator == "Equal":
        errors += named(f"{path}.value", value, names.label_value)
    elif operator:
        errors.append(field_errors.not_supported(f"{path}.operator", operator, ("Equal", "Exists")))
    else:
        errors.append(field_errors.required(f"{path}.operator"))
    effect = text(toleration, "effect")
    return errors + (one_of(f"{path}.effect", effect, _EFFECTS) if effect else [])


def check_binding(path: str, holder: Object) -> Errors:
    """Validate a device's binding conditions and binding failure conditions."""
    success, failure = listed(holder, "bindingConditions"), listed(holder, "bindingFailureConditions")
    places = (f"{path}.bindingConditions", f"{path}.bindingFailureConditions")
    errors: Errors = []
    for location, entries in zip(places, (success, failure), strict=True):
        errors += limited(
            location, entries, _BINDING_LIMIT, lambda at, name: required_name(at, name, names.qualified_name)
        )
    success_names = set(success)
    for location, entries in zip(places, (success, failure), strict=True):
        for index, name, is_repeated in with_repetitions(entries):
            if is_repeated:
                errors.append(field_errors.duplicate(f"{location}[{index}]", name))
            if entries is failure and name in success_names:
                detail = "bindingFailureConditions must not overlap with bindingConditions"
                errors.append(field_errors.invalid(f"{location}[{index}]", name, detail))
    if failure and not success:
        detail = "bindingConditions are required to use bindingFailureConditions"
        errors.append(field_errors.invalid(places[0], holder.get("bindingConditions"), detail))
    if success and not failure:
        detail = "bindingFailureConditions are required to use bindingConditions"
        errors.append(field_errors.invalid(places[1], holder.get("bindingFailureConditions"), detail))
    return errors
