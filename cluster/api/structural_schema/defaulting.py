"""
Apply a schema's defaults and prune nulls from non-nullable fields.

Source: k8s.io/apiextensions-apiserver, pkg/apiserver/schema/defaulting.
"""

from collections.abc import Mapping
from typing import Any

from cluster.machinery.memo import content_key
from cluster.machinery.objects import copy_object

Schema = Mapping[str, Any]


def apply_defaults(schema: Schema, value: Any) -> None:
    """Apply defaults in place, both to request objects and to objects stored before the schema had defaults."""
    _default(schema, value)
    drop_nulls(schema, value)


def drop_nulls(schema: Schema, value: Any) -> None:
    """Remove the nulls from non-nullable fields, in place."""
    if content_key(value) is None:  # any value that contains a null has no key
        _drop_nulls(schema, value)


def keywords_of(schema: Schema) -> set[str]:
    """Return the keywords that the schema or the subschemas of its fields and items use."""
    parts = [*(schema.get("properties") or {}).values(), schema.get("items"), schema.get("additionalProperties")]
    return set(schema).union(*(keywords_of(part) for part in parts if isinstance(part, dict)))


def _is_refused_null(schema: Schema, value: Any) -> bool:
    return value is None and not schema.get("nullable")


def _inner(schema: Schema) -> Schema | None:
    additional = schema.get("additionalProperties")
    return additional if isinstance(additional, dict) else None


def _default(schema: Schema, value: Any) -> None:
    if isinstance(value, dict):
        properties = schema.get("properties") or {}
        for name, part in properties.items():
            if part.get("default") is not None and (name not in value or _is_refused_null(part, value[name])):
                value[name] = copy_object(part["default"])
        rest = _inner(schema)
        for name, child in value.items():
            part = properties.get(name)
            if part is None:
                if rest is None:
                    continue
                part = rest
                if _is_refused_null(part, child) and part.get("default") is not None:
                    child = value[name] = copy_object(part["default"])
            _default(part, child)
    elif isinstance(value, list):
        items = schema.get("items")
        if isinstance(items, dict):
            for index, child in enumerate(value):
                if _is_refused_null(items, child) and items.get("default") is not None:
                    value[index] = copy_object(items["default"])
                _default(items, value[index])


def _drop_nulls(schema: Schema, value: Any) -> None:
    if isinstance(value, dict):
        properties, rest = schema.get("properties") or {}, _inner(schema)
        for name in list(value):
            part = properties.get(name, rest)
            if part is None:
                continue
            if _is_refused_null(part, value[name]):
                del value[name]
            else:
                _drop_nulls(part, value[name])
    elif isinstance(value, list):
        items = schema.get("items")
        if isinstance(items, dict):
            for child in value:
                _drop_nulls(items, child)
