"""Make the letter case of field names, enumerated values and host names irrelevant. Pure."""

from collections.abc import Mapping
from typing import Any

from inventory import fields
from inventory.fields import Field


def with_canonical_case(document: Any, known: Mapping[str, Field] = fields.CLUSTER) -> Any:
    """Return a parsed inventory with names spelled as in the field table. Invalid parts are left for the loader."""
    if not isinstance(document, dict):
        return document
    names = {name.lower(): name for name in known}
    result: dict[str, Any] = {}
    for key, value in document.items():
        name = names.get(str(key).lower()) or str(key)
        if name != key and (name in document or name in result):  # the loader reports the second spelling
            name = key
        result[name] = _value(value, known[name]) if name in known else value
    return result


def _value(value: Any, field: Field) -> Any:
    if isinstance(value, list):
        return [_value(item, field) for item in value]
    if field.kind in ("section", "sections"):
        return with_canonical_case(value, field.section or {})
    if not isinstance(value, str):
        return value
    if field.pattern == fields.HOST_NAME_PATTERN:
        return value.lower()
    return next((choice for choice in field.choices if choice.lower() == value.lower()), value)
