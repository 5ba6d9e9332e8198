"""
Format structs for validation errors as upstream does: as its internal types, with Go field names.

`tables/internal_types.json` has one type per line, with its fields as `GoName:jsonName:type` in Go's order. A name is
omitted if it can be derived from the other. Types: `s` string, `i` integer, `b` boolean, `q` quantity, `n`
int-or-string, `t` time, `*` pointer, `[]` list, `{}` map. `meta.…` types have no separate internal form.
"""

import difflib
import functools
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import orjson

from cluster.machinery.field_errors import Verbatim
from cluster.machinery.objects import Object

_TABLE = Path(__file__).parent / "tables" / "internal_types.json"
_ZEROS = {"s": "", "i": 0, "b": False, "q": "0", "n": 0}
_MAPS = ("labels", "annotations", "matchLabels")
_POD_CONTEXT = ("hostNetwork", "hostPID", "hostIPC", "shareProcessNamespace", "hostUsers")
"""Fields of a pod's spec that upstream keeps in its security context."""


_UNIONS: dict[str, Callable[[Any], Object]] = {
    "apiextensions.JSONSchemaPropsOrArray": lambda value: {"schemas" if isinstance(value, list) else "schema": value},
    "apiextensions.JSONSchemaPropsOrBool": lambda value: (
        {"allows": value} if isinstance(value, bool) else {"allows": True, "schema": value}
    ),
}
"""Union types, whose internal form has one field per alternative."""


class _Field(NamedTuple):
    name: str
    key: str
    type: str


@functools.cache
def _types() -> dict[str, tuple[_Field, ...]]:
    fields_by_type = {}
    for of, row in orjson.loads(_TABLE.read_bytes()).items():
        fields = []
        for cell in row.split():
            name, key, kind = cell.split(":")
            fields.append(_Field(name, key or name[:1].lower() + name[1:], kind))
        fields_by_type[of] = tuple(fields)
    return fields_by_type


def internal(type_name: str, value: Any) -> Any:
    """
    The value as its internal type, ready to be written as JSON.

    Args:
        type_name: `core.PodSpec`, `[]core.NodeSelectorTerm`.
    """
    if type_name.startswith("*"):
        return None if value is None else internal(type_name[1:], value)
    if type_name.startswith("[]"):
        return None if value is None else [internal(type_name[2:], item) for item in value]
    if type_name.startswith("{}"):
        return None if value is None else {key: internal(type_name[2:], value[key]) for key in sorted(value)}
    if type_name in _ZEROS:
        return _ZEROS[type_name] if value is None else value
    if type_name == "t":
        return value
    if type_name.startswith("meta."):
        return _without_empty(value)
    return _struct(type_name, {} if value is None else value)


def _without_empty(value: Any) -> Any:
    """Drop empty lists and maps and sort map keys, as `meta.…` types are serialized."""
    if isinstance(value, dict):
        return {
            name: dict(sorted(inner.items())) if name in _MAPS and inner else _without_empty(inner)
            for name, inner in value.items()
            if inner != [] and inner != {}
        }
    return [_without_empty(item) for item in value] if isinstance(value, list) else value


def _struct(type_name: str, value: Any) -> Object:
    converted: Object = {}
    if type_name in _UNIONS:
        value = _UNIONS[type_name](value)
    if type_name == "core.PodSpec":
        context = {**(value.get("securityContext") or {}), **{key: value.get(key) for key in _POD_CONTEXT}}
        value = {**value, "securityContext": context}
    for name, key, kind in _types()[type_name]:
        if name:
            converted[name] = internal(kind, value.get(key))
        else:  # metadata is embedded, so that its fields are the object's own
            converted |= _without_empty(value.get(key) or {})
    return converted


def shown(type_name: str, value: Any) -> Verbatim:
    """Format a value as its internal type, for a field error."""
    text = json.dumps(internal(type_name, value), separators=(",", ":"), ensure_ascii=False)
    return Verbatim(_escape_html(text))


def difference(type_name: str, before: Any, after: Any) -> str:
    """Return a unified diff of two values as indented JSON."""
    old, new = (
        f"{_escape_html(json.dumps(internal(type_name, value), indent=1, ensure_ascii=False))}\n".splitlines(
            keepends=True
        )
        for value in (before, after)
    )
    return "".join(list(difflib.unified_diff(old, new))[2:])


def _escape_html(text: str) -> str:
    return text.replace("<", "\\u003c").replace(">", "\\u003e").replace("&", "\\u0026")
