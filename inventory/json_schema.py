"""The JSON Schema of an inventory file, generated from the field table. Printed by `provision inventory --schema`."""

from collections.abc import Mapping
from typing import Any

from inventory import fields
from inventory.fields import Field

_TYPES: dict[str, dict[str, Any]] = {
    "string": {"type": "string"},
    "integer": {"type": "integer"},
    "boolean": {"type": "boolean"},
    "address": {"type": "string", "anyOf": [{"format": "ipv4"}, {"format": "ipv6"}]},
    "addresses": {
        "type": "string",
        "anyOf": [{"format": "ipv4"}, {"format": "ipv6"}, {"pattern": "^[0-9a-fA-F.:]+,[0-9a-fA-F.:]+$"}],
    },
    "networks": {"type": "string", "pattern": "^[0-9a-fA-F.:]+/[0-9]{1,3}(,[0-9a-fA-F.:]+/[0-9]{1,3})?$"},
    "words": {"type": "array", "items": {"type": "string"}},
    "text": {"type": "string"},
    "values": {"type": "object", "additionalProperties": {"type": ["string", "number", "boolean"]}},
    "labels": {"type": "object", "additionalProperties": {"type": "string"}},
}


def inventory_schema() -> dict[str, Any]:
    """Return the schema in JSON Schema draft 2020-12."""
    cluster = _section(fields.CLUSTER)
    del cluster["required"]
    return _with_host_names(
        {
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "title": "Hanse inventory",
            "description": "A cluster and its hosts.",
            **cluster,
            "if": {"required": ["pools"]},
            "then": {"propertyNames": {"enum": [key for key in fields.CLUSTER if key != "hosts"]}},
            "else": {"not": {"required": ["hosts", "machines"]}},
        }
    )


def _with_host_names(schema: dict[str, Any]) -> dict[str, Any]:
    """Allow the host names and omitted addresses that the provisioner resolves before it loads an inventory."""
    host = schema["properties"]["hosts"]["items"]
    host["required"].remove("address")
    for section in (host, host["properties"]["ssh"]):
        address = section["properties"]["address"]
        address["anyOf"] = [*address["anyOf"], {"pattern": r"^([\w-]+\.)*[\w-]*[A-Za-z_][\w-]*$"}]
    return schema


def _section(known: Mapping[str, Field]) -> dict[str, Any]:
    schema: dict[str, Any] = {
        "type": "object",
        "additionalProperties": False,
        "properties": {name: _field(field) for name, field in known.items()},
    }
    if required := [name for name, field in known.items() if field.required]:
        schema["required"] = required
    return schema


def _field(field: Field) -> dict[str, Any]:
    if field.kind == "section":
        schema = _section(field.section or {})
        if field.switch:
            schema = {"anyOf": [{"type": "boolean"}, *([{"type": "string"}] if field.shorthand else []), schema]}
        elif field.shorthand:
            schema = {"anyOf": [{"type": "string"}, schema]}
    elif field.kind == "map":
        schema = {"type": "object", "additionalProperties": _section(field.section or {})}
    elif field.kind == "sections":
        schema = {"type": "array", "minItems": 1, "items": _section(field.section or {})}
    else:
        schema = dict(_TYPES[field.kind])
    allowed: dict[str, Any] = {}
    if field.choices:
        allowed["enum"] = list(field.choices)
    if field.pattern:
        allowed["pattern"] = f"^({field.pattern})$"
    if field.kind == "words":
        schema["items"] = {**schema["items"], **allowed}
    elif field.kind in ("map", "values"):
        schema["propertyNames"] = allowed
    else:
        schema |= allowed
    if field.minimum is not None:
        schema["minimum"] = field.minimum
    if field.maximum is not None:
        schema["maximum"] = field.maximum
    if field.default is not None:
        schema["default"] = field.default
    return {"description": field.description, **schema}
