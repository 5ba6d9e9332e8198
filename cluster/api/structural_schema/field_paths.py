"""
Resolve field paths in a schema, for a rule's `fieldPath` and for selectable fields.

Paths look like `.spec.crew`; rules also allow `.labels['a']`. Source: k8s.io/apiextensions-apiserver,
pkg/apiserver/schema/cel.
"""

import re

from cluster.api.structural_schema.paths import BadPathError
from cluster.api.structural_schema.values import Schema

_TOKEN = re.compile(r"'(?:\\.|[^'\\])*'|[.\[\]]|[^.\[\]]+")
_NO_FIELD = "does not refer to a valid field"


def field_at(schema: Schema, path: str, *, keys: bool) -> tuple[str, Schema]:
    """
    Return the normalized path and the schema of a field. `keys` allows the `['name']` notation.

    Raises BadPathError with upstream's message.
    """
    location, signs = "", iter(_TOKEN.findall(path))
    for sign in signs:
        if sign == "[" and not keys:
            raise BadPathError("array notation is not allowed")
        if sign not in (".", "["):
            raise BadPathError(f"expected [ or . but got: {sign}")
        name = next(signs, None)
        if name is None:
            raise BadPathError("unexpected end of JSON path")
        if sign == "[":
            if len(name) < 2 or name[0] != "'" or name[-1] != "'":
                raise BadPathError(f"expected single quoted string but got {name}")
            name = name[1:-1].replace("\\'", "'").replace("\\\\", "\\")
        location, schema = _step(location, schema, name)
        if sign == "[" and (end := next(signs, None)) != "]":
            raise BadPathError("unexpected end of JSON path" if end is None else f"expected ] but got {end}")
    return location, schema


def _step(location: str, schema: Schema, name: str) -> tuple[str, Schema]:
    if properties := schema.get("properties"):
        if name not in properties:
            raise BadPathError(_NO_FIELD)
        return (f"{location}.{name}" if location else name), properties[name]
    rest = schema.get("additionalProperties")
    if rest is None:
        raise BadPathError(_NO_FIELD)
    return f"{location}[{name}]", rest if isinstance(rest, dict) else {}


def leads_to_field(schema: Schema, path: str) -> bool:
    try:
        field_at(schema, path, keys=True)
    except BadPathError:
        return False
    return True
