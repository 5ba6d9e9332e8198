"""
Validate that objects embedded in custom resources have apiVersion and kind.

Source: k8s.io/apiextensions-apiserver, pkg/apiserver/schema/objectmeta/validation.go.
"""

from collections.abc import Mapping
from typing import Any

from cluster.machinery import field_errors
from cluster.machinery.field_errors import FieldError

Schema = Mapping[str, Any]


def validate_embedded(schema: Schema, value: Any, path: str = "") -> list[FieldError]:
    """Validate all objects whose schema has x-kubernetes-embedded-resource."""
    errors: list[FieldError] = []
    if isinstance(value, dict):
        if schema.get("x-kubernetes-embedded-resource"):
            for name in ("apiVersion", "kind"):
                errors += _check_type(f"{path}.{name}", value, name)
        properties, rest = schema.get("properties") or {}, schema.get("additionalProperties")
        for name, child in value.items():
            part = properties.get(name)
            if part is not None:
                errors += validate_embedded(part, child, f"{path}.{name}" if path else name)
            elif isinstance(rest, dict):
                errors += validate_embedded(rest, child, f"{path}[{name}]")
    elif isinstance(value, list) and isinstance(items := schema.get("items"), dict):
        for index, child in enumerate(value):
            errors += validate_embedded(items, child, f"{path}[{index}]")
    return errors


def _check_type(location: str, value: Mapping[str, Any], name: str) -> list[FieldError]:
    if name not in value:
        return [field_errors.required(location)]
    if not isinstance(value[name], str):
        return [field_errors.invalid(location, value[name], "must be a string")]
    return [] if value[name] else [field_errors.invalid(location, "", "must not be empty")]
