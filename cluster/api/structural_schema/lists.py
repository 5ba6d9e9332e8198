"""
Uniqueness in lists that are sets or maps.

Source: k8s.io/apiextensions-apiserver, pkg/apiserver/schema/listtype.
"""

from collections.abc import Mapping
from typing import Any

from cluster.machinery import field_errors
from cluster.machinery.field_errors import FieldError
from cluster.machinery.json_values import json_key
from cluster.machinery.status_errors import CAUSE_LIMIT, shortened

Schema = Mapping[str, Any]


def validate_lists(schema: Schema, value: Any, path: str = "") -> list[FieldError]:
    """Report duplicate items in all set-type and map-type lists of the value."""
    errors: list[FieldError] = []
    if isinstance(value, list):
        errors += _check(schema, value, path)
        items = schema.get("items")
        if isinstance(items, dict):
            for index, child in enumerate(value):
                if isinstance(child, (dict, list)) and len(errors) <= CAUSE_LIMIT:
                    errors += validate_lists(items, child, f"{path}[{index}]")
    elif isinstance(value, dict):
        properties, rest = schema.get("properties") or {}, schema.get("additionalProperties")
        for name, child in value.items():
            part = properties.get(name)
            if part is not None:
                errors += validate_lists(part, child, f"{path}.{name}" if path else name)
            elif isinstance(rest, dict) and len(errors) <= CAUSE_LIMIT:
                errors += validate_lists(rest, child, shortened(f"{path}[{name}]"))
    return errors


def _check(schema: Schema, items: list[Any], path: str) -> list[FieldError]:
    kind = schema.get("x-kubernetes-list-type")
    if kind not in ("set", "map"):
        return []
    keys = schema.get("x-kubernetes-list-map-keys") or ()
    defaults = {key: part.get("default") for key, part in ((schema.get("items") or {}).get("properties") or {}).items()}
    seen: set[bytes] = set()
    errors: list[FieldError] = []
    for index, item in enumerate(items):
        shown = item
        if kind == "map":
            if not isinstance(item, dict):
                continue
            shown = {key: item.get(key, defaults.get(key)) for key in sorted(keys)}
            shown = {key: value for key, value in shown.items() if value is not None}
        text = json_key(shown)
        if text in seen and len(errors) <= CAUSE_LIMIT:
            errors.append(field_errors.duplicate(f"{path}[{index}]", shown))
        seen.add(text)
    return errors
