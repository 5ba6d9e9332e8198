"""
Validate the JSON Schema keywords of a CRD and their combinations, at every level of the schema.

Source: k8s.io/apiextensions-apiserver, pkg/apis/apiextensions/validation.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from cluster.api.internal_types import shown
from cluster.api.structural_schema.values import Schema
from cluster.machinery import field_errors
from cluster.machinery.field_errors import FieldError
from cluster.machinery.repetitions import with_repetitions

TYPES = ("array", "boolean", "integer", "number", "object", "string")
COMBINERS = ("allOf", "oneOf", "anyOf")
RULES = "x-kubernetes-validations"
_LIST_TYPE, _MAP_TYPE, _KEYS = "x-kubernetes-list-type", "x-kubernetes-map-type", "x-kubernetes-list-map-keys"
_REASONS = ("FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired")
_UNSUPPORTED = ("id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref")
_META_FIELDS = ("metadata", "kind", "apiVersion")
_AT_ROOT = {
    "description": "Description", "type": "Type", "format": "Format", "title": "Title", "maximum": "Maximum",
    "exclusiveMaximum": "ExclusiveMaximum", "minimum": "Minimum", "exclusiveMinimum": "ExclusiveMinimum",
    "maxLength": "MaxLength", "minLength": "MinLength", "pattern": "Pattern", "maxItems": "MaxItems",
    "minItems": "MinItems", "uniqueItems": "UniqueItems", "multipleOf": "MultipleOf", "required": "Required",
    "items": "Items", "properties": "Properties", "externalDocs": "ExternalDocs", "example": "Example",
    "x-kubernetes-preserve-unknown-fields": "XPreserveUnknownFields", "x-kubernetes-validations": "XValidations",
}  # fmt: skip
"""The keywords allowed at the root of a schema when the status subresource is enabled."""

PathCheck = Callable[[Schema, str], bool]


@dataclass(frozen=True, slots=True)
class _Context:
    """The restrictions that follow from a subschema's position."""

    root: bool = False
    inside_metadata: bool = False
    no_defaults: str = ""
    """The reason why defaults are forbidden here, if they are."""


def check_root(schema: Schema, path: str) -> list[FieldError]:
    """Check that the root schema stays meaningful when the status is validated separately as a subresource."""
    if (kind := schema.get("type")) and kind != "object":
        detail = 'only "object" is allowed as the type at the root of the schema if the status subresource is enabled'
        return [field_errors.invalid(f"{path}.type", kind, detail)]
    if any(value not in (None, "", False, [], {}) and key not in _AT_ROOT for key, value in schema.items()):
        allowed = " ".join(_AT_ROOT.values())
        detail = f"only [{allowed}] fields are allowed at the root of the schema if the status subresource is enabled"
        return [field_errors.invalid(path, shown("apiextensions.JSONSchemaProps", schema), detail)]
    return []


def check_keywords(schema: Schema, path: str, path_is_valid: PathCheck) -> list[FieldError]:
    return list(_check(schema, path, _Context(root=True), path_is_valid))


def _check(schema: Any, path: str, location: _Context, path_is_valid: PathCheck) -> Iterator[FieldError]:
    if not isinstance(schema, Mapping):
        return
    yield from _check_support(schema, path, location)
    if schema.get("uniqueItems"):
        detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic"
        yield field_errors.forbidden(f"{path}.uniqueItems", detail)
    if schema.get("properties") and schema.get("additionalProperties") not in (None, True):
        detail = "additionalProperties and properties are mutual exclusive"
        yield field_errors.forbidden(f"{path}.additionalProperties", detail)
    for inner, field_path, at in _inner(schema, path, location):
        yield from _check(inner, field_path, at, path_is_valid)
    if schema.get("x-kubernetes-preserve-unknown-fields") is False:
        yield field_errors.invalid(f"{path}.x-kubernetes-preserve-unknown-fields", False, "must be true or undefined")
    yield from _check_map_type(schema, path)
    yield from _check_list_type(schema, path)
    yield from _check_map_keys(schema, path)
    yield from _check_nullable_items(schema, path)
    yield from _check_rules(schema, path, path_is_valid)


def _check_support(schema: Schema, path: str, location: _Context) -> Iterator[FieldError]:
    if (kind := schema.get("type")) and kind not in TYPES:
        yield field_errors.not_supported(f"{path}.type", kind, TYPES)
    if location.no_defaults and schema.get("default") is not None:
        yield field_errors.forbidden(f"{path}.default", f"must not be set {location.no_defaults}")
    for keyword in _UNSUPPORTED:
        if schema.get(keyword) not in (None, "", {}):
            yield field_errors.forbidden(f"{path}.{keyword}", f"{keyword} is not supported")
    if kind == "null":
        detail = "type cannot be set to null, use nullable as an alternative"
        yield field_errors.forbidden(f"{path}.type", detail)
    if isinstance(schema.get("items"), list):
        yield field_errors.forbidden(f"{path}.items", "items must be a schema object and not an array")
    if location.inside_metadata and schema.get("x-kubernetes-embedded-resource"):
        yield field_errors.forbidden(
            f"{path}.x-kubernetes-embedded-resource", "must not be used inside of resource meta"
        )


def _inner(schema: Schema, path: str, location: _Context) -> Iterator[tuple[Any, str, _Context]]:
    """Yield the direct subschemas with their paths and contexts."""
    below = replace(location, root=False)
    rest = below
    if location.inside_metadata:
        rest = replace(below, no_defaults="inside additionalProperties applying to object metadata")
    yield schema.get("additionalProperties"), f"{path}.additionalProperties", rest
    for name, part in (schema.get("properties") or {}).items():
        at = below
        if name in _META_FIELDS and (location.root or schema.get("x-kubernetes-embedded-resource")):
            at = replace(at, inside_metadata=True)
            at = replace(at, no_defaults=f"in top-level {name}") if location.root else at
        yield part, f"{path}.properties[{name}]", at
    yield schema.get("not"), f"{path}.not", below
    for keyword in COMBINERS:
        for index, part in enumerate(schema.get(keyword) or ()):
            yield part, f"{path}.{keyword}[{index}]", below
    items = schema.get("items")
    if isinstance(items, list):
        for index, part in enumerate(items):
            yield part, f"{path}.items[{index}]", below
    else:
        yield items, f"{path}.items", below


def _check_map_type(schema: Schema, path: str) -> Iterator[FieldError]:
    map_type = schema.get(_MAP_TYPE)
    if map_type is None:
        return
    if schema.get("type") != "object":
        yield _wrong_type_error(schema, path, "must be object if x-kubernetes-map-type is specified")
    if map_type not in ("atomic", "granular"):
        yield field_errors.not_supported(f"{path}.{_MAP_TYPE}", map_type, ("atomic", "granular"))


def _wrong_type_error(schema: Schema, path: str, detail: str) -> FieldError:
    kind = schema.get("type")
    location = f"{path}.type"
    return field_errors.invalid(location, kind, detail) if kind else field_errors.required(location, detail)


def _check_list_type(schema: Schema, path: str) -> Iterator[FieldError]:
    list_type, items = schema.get(_LIST_TYPE), _items(schema)
    if list_type is None:
        return
    if schema.get("type") != "array":
        yield _wrong_type_error(schema, path, "must be array if x-kubernetes-list-type is specified")
    elif list_type == "set" and items is not None:
        detail = "must be atomic as item of a list with x-kubernetes-list-type=set"
        if items.get("type") == "array" and items.get(_LIST_TYPE) not in (None, "atomic"):
            yield field_errors.invalid(f"{path}.items.{_LIST_TYPE}", items[_LIST_TYPE], detail)
        if items.get("type") == "object" and items.get(_MAP_TYPE) != "atomic":
            yield field_errors.invalid(f"{path}.items.{_MAP_TYPE}", items.get(_LIST_TYPE), detail)
    if list_type not in ("atomic", "set", "map"):
        yield field_errors.not_supported(f"{path}.{_LIST_TYPE}", list_type, ("atomic", "set", "map"))


def _items(schema: Schema) -> Schema | None:
    items = schema.get("items")
    return items if isinstance(items, Mapping) else None


def _check_map_keys(schema: Schema, path: str) -> Iterator[FieldError]:
    list_type, keys, items = schema.get(_LIST_TYPE), schema.get(_KEYS) or (), _items(schema)
    if keys and list_type != "map":
        location, detail = f"{path}.{_LIST_TYPE}", "must be map if x-kubernetes-list-map-keys is non-empty"
        yield (
            field_errors.required(location, detail)
            if list_type is None
            else field_errors.invalid(location, list_type, detail)
        )
    if list_type != "map":
        return
    if not keys:
        yield field_errors.required(f"{path}.{_KEYS}", "must not be empty if x-kubernetes-list-type is map")
    if schema.get("items") is None:
        yield field_errors.required(f"{path}.items", "must have a schema if x-kubernetes-list-type is map")
    if items is None:
        return
    if items.get("type") != "object":
        detail = "must be object if parent array's x-kubernetes-list-type is map"
        yield field_errors.invalid(f"{path}.items.type", items.get("type") or "", detail)
        return
    unknown = field_errors.invalid(f"{path}.{_KEYS}", list(keys), "entries must all be names of item properties")
    repeated = field_errors.invalid(f"{path}.{_KEYS}", list(keys), "must not contain duplicate entries")
    for _, key, is_repeated in with_repetitions(keys):
        part = (items.get("properties") or {}).get(key)
        if part is None:
            yield unknown
        elif part.get("type") in ("array", "object"):
            detail = "must be a scalar type if parent array's x-kubernetes-list-type is map"
            yield field_errors.invalid(f"{path}.items.properties[{key}].type", "object", detail)
        if is_repeated:
            yield repeated


def _check_nullable_items(schema: Schema, path: str) -> Iterator[FieldError]:
    """Check that set items and list-map keys are always present and not nullable."""
    list_type, items = schema.get(_LIST_TYPE), _items(schema)
    if list_type not in ("set", "map") or items is None:
        return
    if items.get("nullable"):
        yield field_errors.forbidden(f"{path}.items.nullable", f"cannot be nullable when {_LIST_TYPE} is {list_type}")
    if list_type == "set":
        return
    required = set(items.get("required") or ())
    for key in schema.get(_KEYS) or ():
        part = (items.get("properties") or {}).get(key)
        if part is None:
            continue
        location = f"{path}.items.properties[{key}]"
        if key not in required and part.get("default") is None:
            detail = f"this property is in {_KEYS}, so it must have a default or be a required property"
            yield field_errors.required(f"{location}.default", detail)
        if part.get("nullable"):
            yield field_errors.forbidden(
                f"{location}.nullable", f"this property is in {_KEYS}, so it cannot be nullable"
            )


def _check_rules(schema: Schema, path: str, path_is_valid: PathCheck) -> Iterator[FieldError]:
    """Validate the fields of each rule, without compiling its expressions."""
    for index, entry in enumerate(schema.get(RULES) or ()):
        location = f"{path}.{RULES}[{index}]"
        rule, message = entry.get("rule") or "", entry.get("message") or ""
        field_path, expression = entry.get("fieldPath") or "", entry.get("messageExpression") or ""
        if not rule.strip():
            yield field_errors.required(f"{location}.rule", "rule is not specified")
        elif message and not message.strip():
            yield field_errors.invalid(f"{location}.message", message, "must be non-empty if specified")
        elif _has_breaks(message.strip()):
            yield field_errors.invalid(f"{location}.message", message, "must not contain line breaks")
        elif _has_breaks(rule.strip()) and not message.strip():
            detail = "message must be specified if rule contains line breaks"
            yield field_errors.required(f"{location}.message", detail)
        if expression and not expression.strip():
            detail = "messageExpression must be non-empty if specified"
            yield field_errors.required(f"{location}.messageExpression", detail)
        if (reason := entry.get("reason")) is not None and reason not in _REASONS:
            yield field_errors.not_supported(f"{location}.reason", reason, _REASONS)
        if field_path and not field_path.strip():
            yield field_errors.invalid(f"{location}.fieldPath", field_path, "must be non-empty if specified")
        if _has_breaks(field_path):
            yield field_errors.invalid(f"{location}.fieldPath", field_path, "must not contain line breaks")
        if field_path and not path_is_valid(schema, field_path):
            yield field_errors.invalid(f"{location}.fieldPath", field_path, "must be a valid path")


def _has_breaks(text: str) -> bool:
    return "\n" in text or "\r" in text
