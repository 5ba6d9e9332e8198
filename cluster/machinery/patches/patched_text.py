"""
Serialize an invalid patched object for error messages, with upstream's key order.

Upstream's patch library keeps untouched parts as raw bytes, in the order of Go's struct fields, and sorts the keys of
the maps that the patch touched.
"""

from collections.abc import Mapping
from typing import Any

import orjson

from cluster.machinery.shapes import ANY, Shape

Touched = dict[str, Any]
"""The tree of maps and lists that a patch touched, by key or index."""
_ALL: Touched = {"": None}
"""Marks a subtree that comes entirely from the patch."""


def touched_by(patch: Any) -> Touched:
    """Return the paths touched by a JSON patch (a list of operations) or a merge patch (a map)."""
    if isinstance(patch, Mapping):
        return {
            key: _ALL if isinstance(value, list) else touched_by(value)
            for key, value in patch.items()
            if isinstance(value, (Mapping, list))
        }
    touched: Touched = {}
    for operation in patch:
        for name in ("path", "from"):
            level = touched
            for part in str(operation.get(name, "")).split("/")[1:-1]:
                level = level.setdefault(part.replace("~1", "/").replace("~0", "~"), {})
    return touched


def as_json(shape: Shape, obj: Any, patch: Any) -> str:
    """The object in one line, `<`, `>` and `&` escaped as Go does."""
    text = orjson.dumps(_reorder_keys(shape, obj, touched_by(patch))).decode()
    return text.replace("<", "\\u003c").replace(">", "\\u003e").replace("&", "\\u0026")


def _reorder_keys(shape: Shape, value: Any, touched: Touched | None) -> Any:
    if isinstance(value, list):
        element = shape.element if shape.kind == "list" else ANY
        return [_reorder_keys(element, item, _below(touched, str(index))) for index, item in enumerate(value)]
    if not isinstance(value, dict):
        return value
    keys = sorted(value)
    if touched is None and shape.kind == "object":
        ranks = {name: rank for rank, name in enumerate(shape.fields)}
        keys.sort(key=lambda name: ranks.get(name, len(ranks)))
    return {key: _reorder_keys(shape.child(key), value[key], _below(touched, key)) for key in keys}


def _below(touched: Touched | None, key: str) -> Touched | None:
    return touched if touched is _ALL else (touched or {}).get(key)
