"""
Validate that a CRD's schema is structural.

Source: k8s.io/apiextensions-apiserver, pkg/apiserver/schema/validation.go and pkg/apis/apiextensions/validation.
"""

from collections.abc import Iterator
from typing import Any

from cluster.api.structural_schema.defaulting import apply_defaults
from cluster.api.structural_schema.field_paths import leads_to_field
from cluster.api.structural_schema.keywords import COMBINERS, RULES, check_keywords, check_root
from cluster.api.structural_schema.lists import validate_lists
from cluster.api.structural_schema.patterns import BadPatternError, searcher
from cluster.api.structural_schema.values import Schema, validate
from cluster.machinery import field_errors, typed
from cluster.machinery.field_errors import FieldError
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import copy_object
from cluster.machinery.shapes import Shape

_EMBEDDED, _PRESERVES = "x-kubernetes-embedded-resource", "x-kubernetes-preserve-unknown-fields"
_EITHER = "x-kubernetes-int-or-string"
_ONLY_OUTSIDE = {
    "type": "empty", "additionalProperties": "undefined", "default": "undefined", "title": "empty",
    "description": "empty", "nullable": "false", _PRESERVES: "false", _EMBEDDED: "false", _EITHER: "false",
    "x-kubernetes-list-map-keys": "empty", "x-kubernetes-list-type": "undefined", "x-kubernetes-map-type": "undefined",
    RULES: "empty",
}  # fmt: skip
"""Keywords that define structure and are forbidden in allOf, anyOf, oneOf and not, with the value required there."""
_NOT_EMPTY = {
    "root": "must not be empty at the root",
    "field": "must not be empty for specified object fields",
    "item": "must not be empty for specified array items",
}
_INT_OR_STRING = [{"type": "integer"}, {"type": "string"}]


def validate_schema(schema: Schema, path: str, *, status: bool = False) -> list[FieldError]:
    """
    Validate one version's openAPIV3Schema.

    Args:
        path: The schema's field path in the CRD.
        status: Whether the status subresource is enabled.
    """
    errors = check_root(schema, path) if status else []
    if schema.get("nullable"):
        errors.append(field_errors.forbidden(f"{path}.nullable", "nullable cannot be true at the root"))
    keyword_errors = check_keywords(schema, path, leads_to_field)
    readable = not any(_unreadable(part) for part in _all_subschemas(schema))
    structure = _sort_errors(_check_structure(schema, path, "root") + _check_complete(schema, path)) if readable else []
    if readable and not structure:
        # Defaults are validated only against a structural schema.
        structure = [
            error
            for part_path, part in _structural_subschemas(schema, path)
            for error in _check_default(part, part_path)
        ]
    errors += structure + keyword_errors
    if readable and not structure and any(RULES in part for _, part in _structural_subschemas(schema, path)):
        from cluster.api.structural_schema.cel_rules import validate_rules  # few definitions have rules

        errors += validate_rules(schema, path, [error.field for error in keyword_errors])
    if not errors and not readable:
        errors.append(field_errors.invalid(path, "", "OpenAPIV3Schema 'schema' is not supported"))
    return errors


def _sort_errors(errors: list[FieldError]) -> list[FieldError]:
    return sorted(errors, key=str)


def _unreadable(part: Schema) -> bool:
    """Return whether the schema uses a keyword that structural schemas forbid. `check_keywords` reports which."""
    unknown = ("id", "$schema", "$ref", "patternProperties", "dependencies", "additionalItems", "definitions")
    return any(part.get(word) not in (None, "", {}) for word in unknown) or (
        isinstance(part.get("items"), list) or part.get(_PRESERVES) is False
    )


def _all_subschemas(schema: Any) -> Iterator[Schema]:
    """Yield the schema and all subschemas, including those in allOf, anyOf, oneOf and not."""
    if not isinstance(schema, dict):
        return
    yield schema
    for part in (schema.get("properties") or {}).values():
        yield from _all_subschemas(part)
    for key in ("items", "additionalProperties", "not"):
        yield from _all_subschemas(schema.get(key))
    for key in COMBINERS:
        for part in schema.get(key) or ():
            yield from _all_subschemas(part)


def _structural_subschemas(schema: Schema, path: str) -> Iterator[tuple[str, Schema]]:
    """Yield the schema and the schemas of its fields, items and map values, with their paths."""
    yield path, schema
    for name, part in (schema.get("properties") or {}).items():
        if isinstance(part, dict):
            yield from _structural_subschemas(part, f"{path}.properties[{name}]")
    for key in ("items", "additionalProperties"):
        if isinstance(part := schema.get(key), dict):
            yield from _structural_subschemas(part, f"{path}.{key}")


def _check_structure(schema: Schema, path: str, level: str) -> list[FieldError]:
    errors: list[FieldError] = []
    declared = schema.get("type") or ""
    if isinstance(part := schema.get("items"), dict):
        errors += _check_structure(part, f"{path}.items", "item")
    elif declared == "array":
        errors.append(field_errors.required(f"{path}.items", "must be specified"))
    for name, part in (schema.get("properties") or {}).items():
        errors += _check_structure(part, f"{path}.properties[{name}]", "field")
    rest = schema.get("additionalProperties")
    if rest is not None and level == "root":
        errors.append(field_errors.forbidden(f"{path}.additionalProperties", "must not be used at the root"))
    if isinstance(rest, dict):
        errors += _check_structure(rest, f"{path}.additionalProperties", "field")
    if schema.get(_EITHER):
        detail = f"must be false if {_EITHER} is true"
        errors += [
            field_errors.invalid(f"{path}.{key}", True, detail) for key in (_PRESERVES, _EMBEDDED) if schema.get(key)
        ]
    errors += _check_alternatives(schema, path, free=_free_alternatives(schema))
    errors += _check_type(schema, path, level, declared)
    if level == "root" or schema.get(_EMBEDDED):
        errors += _check_metadata(schema, path, level)
    return errors


def _check_type(schema: Schema, path: str, level: str, declared: str) -> list[FieldError]:
    errors: list[FieldError] = []
    embedded, preserves = schema.get(_EMBEDDED), schema.get(_PRESERVES)
    location = f"{path}.type"
    if embedded and declared != "object":
        detail = f"must be object if {_EMBEDDED} is true"
        errors.append(
            field_errors.invalid(location, declared, detail) if declared else field_errors.required(location, detail)
        )
    elif not declared and not schema.get(_EITHER) and not preserves:
        errors.append(field_errors.required(location, _NOT_EMPTY[level]))
    if embedded and schema.get("additionalProperties") is not None:
        detail = f"must not be used if {_EMBEDDED} is set"
        errors.append(field_errors.forbidden(f"{path}.additionalProperties", detail))
    if level == "root" and declared and declared != "object":
        errors.append(field_errors.invalid(location, declared, "must be object at the root"))
    if embedded and not preserves and not schema.get("properties"):
        detail = f"must not be empty if {_EMBEDDED} is true without {_PRESERVES}"
        errors.append(field_errors.required(f"{path}.properties", detail))
    return errors


def _check_metadata(schema: Schema, path: str, level: str) -> list[FieldError]:
    """Check that only name and generateName are restricted. The other metadata fields have a fixed schema."""
    errors: list[FieldError] = []
    properties = schema.get("properties") or {}
    for name in ("kind", "apiVersion"):
        if name in properties and properties[name].get("type") != "string":
            declared = properties[name].get("type") or ""
            errors.append(field_errors.invalid(f"{path}.properties[{name}].type", declared, "must be string"))
    metadata = properties.get("metadata")
    if metadata is None:
        return errors
    location = f"{path}.properties[metadata]"
    if metadata.get("type") != "object":
        errors.append(field_errors.invalid(f"{location}.type", metadata.get("type") or "", "must be object"))
    extra = {key for key, value in metadata.items() if value not in (None, "", False, [], {})}
    named = set(metadata.get("properties") or {})
    if level == "root" and (extra - {"type", "properties", "default"} or named - {"name", "generateName"}):
        detail = "must not specify anything other than name and generateName, but metadata is implicitly specified"
        errors.append(field_errors.forbidden(location, detail))
    return errors


def _free_alternatives(schema: Schema) -> str:
    """Return the keyword under which the permitted int-or-string `anyOf` pattern appears, if any."""
    if schema.get("anyOf") == _INT_OR_STRING:
        return "anyOf"
    first: Schema = next(iter(schema.get("allOf") or ()), {})
    return "allOf" if first.get("anyOf") == _INT_OR_STRING else ""


def _check_alternatives(schema: Schema, path: str, *, free: str = "") -> list[FieldError]:
    errors: list[FieldError] = []
    for name in COMBINERS:
        if name == free == "anyOf":
            continue
        for index, part in enumerate(schema.get(name) or ()):
            inner = "anyOf" if name == free == "allOf" and index == 0 else ""
            errors += _check_alternative(part, f"{path}.{name}[{index}]", free=inner)
    if isinstance(part := schema.get("not"), dict):
        errors += _check_alternative(part, f"{path}.not")
    if pattern := schema.get("pattern"):
        try:
            searcher(pattern)
        except BadPatternError as error:
            detail = f"must be a valid regular expression, but isn't: error parsing regexp: {error}"
            errors.append(field_errors.invalid(f"{path}.pattern", pattern, detail))
    return errors


def _check_alternative(part: Schema, path: str, *, free: str = "") -> list[FieldError]:
    errors = _check_alternatives(part, path, free=free)
    if isinstance(items := part.get("items"), dict):
        errors += _check_alternative(items, f"{path}.items")
    for name, inner in (part.get("properties") or {}).items():
        errors += _check_alternative(inner, f"{path}.properties[{name}]")
    errors += [
        field_errors.forbidden(f"{path}.{name}", f"must be {wanted} to be structural")
        for name, wanted in _ONLY_OUTSIDE.items()
        if part.get(name) not in (None, "", False, [])
    ]
    if "metadata" in (part.get("properties") or {}):
        errors.append(
            field_errors.forbidden(f"{path}.properties[metadata]", "must not be specified in a nested context")
        )
    return errors


def _check_complete(schema: Schema, path: str) -> list[FieldError]:
    """Check that every field in the root's allOf, anyOf, oneOf or not is also specified outside of them."""
    branches = [(f"{name}[{index}]", part) for name in COMBINERS for index, part in enumerate(schema.get(name) or ())]
    if isinstance(schema.get("not"), dict):
        branches.append(("not", schema["not"]))
    return [
        error for name, part in branches for error in _check_specified_outside(part, f"{path}.{name}", schema, path)
    ]


def _check_specified_outside(part: Schema, path: str, outer: Schema, outer_path: str) -> list[FieldError]:
    errors: list[FieldError] = []
    known = outer.get("properties") or {}
    for name, inner in (part.get("properties") or {}).items():
        location, inner_path = f"{outer_path}.properties[{name}]", f"{path}.properties[{name}]"
        if name in known:
            errors += _check_specified_outside(inner, inner_path, known[name], location)
        else:
            errors.append(field_errors.required(location, f"because it is defined in {inner_path}"))
    if isinstance(inner := part.get("items"), dict):
        if isinstance(outer.get("items"), dict):
            errors += _check_specified_outside(inner, f"{path}.items", outer["items"], f"{outer_path}.items")
        else:
            errors.append(field_errors.required(f"{outer_path}.items", f"because it is defined in {path}.items"))
    for name in COMBINERS:
        for index, inner in enumerate(part.get(name) or ()):
            errors += _check_specified_outside(inner, f"{path}.{name}[{index}]", outer, outer_path)
    if isinstance(inner := part.get("not"), dict):
        errors += _check_specified_outside(inner, f"{path}.not", outer, outer_path)
    return errors


def _check_default(schema: Schema, path: str) -> list[FieldError]:
    """A default must be valid itself, complete and without unknown fields."""
    location, value = f"{path}.default", schema.get("default")
    if value is None:
        return []
    holder = {"value": copy_object(value)}
    wrapper = {"type": "object", "properties": {"value": {k: v for k, v in schema.items() if k != "default"}}}
    typed.normalize(Shape({**wrapper, "x-lenient": True}, _no_reference), holder)
    if not json_equal(holder["value"], value):
        return [field_errors.invalid(location, value, "must not have unknown fields")]
    apply_defaults(schema, holder["value"])
    errors = validate(schema, holder["value"], "") + validate_lists(schema, holder["value"], "")
    return [_with_path_prefix(error, location) for error in errors]


def _with_path_prefix(error: FieldError, location: str) -> FieldError:
    inner = "" if error.field == "<nil>" else error.field
    separator = "" if not inner or inner.startswith("[") else "."
    return FieldError(error.reason, f"{location}{separator}{inner}", error.message)


def _no_reference(reference: str) -> Shape:
    raise KeyError(reference)
