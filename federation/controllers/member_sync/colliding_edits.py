"""
Reverts an edit in a member that makes the federation's apply invalid. Pure.

An apply adds to what other field managers have written, and does not replace it.
"""

from typing import Any

import orjson

from cluster.data.applications.writers import entries_of, is_federation, manager_of
from cluster.machinery.objects import Object
from cluster.machinery.shapes import Shape
from federation.controllers.member_sync.three_way_patch import three_way_patch
from federation.member_copies.copies import item_of


def undo_patch(shape: Shape | None, wanted: Object, live: Object, refused: list[str]) -> Object:
    """
    Return the patch that replaces what others have written around the refused fields with what is wanted there.

    For example, a port whose number was edited is another item of its list, so an apply adds a second one of that name.
    """
    theirs: Object = {}
    for entry in entries_of(live):
        if not is_federation(manager_of(entry)):
            theirs = _union(theirs, entry.get("fieldsV1") or {})
    written, last, around = _written(live, theirs) if theirs else {}, dict[str, Any](), dict[str, Any]()
    for field in refused:
        path = tuple(field.partition("[")[0].split(".") if "[" in field else field.split(".")[:-1])
        if path[1:] and path[0] != "metadata" and _at(written, path) and (value := _at(wanted, path)) is not None:
            last, around = _union(last, _only(path, _at(written, path))), _union(around, _only(path, value))
    return three_way_patch(shape, last, around, live)


def _union(first: Object, second: Object) -> Object:
    both = [key for key in first.keys() & second.keys() if isinstance(first[key], dict)]
    return first | second | {key: _union(first[key], second[key]) for key in both}


def _at(obj: Any, path: tuple[str, ...]) -> Any:
    for name in path:
        obj = obj.get(name) if isinstance(obj, dict) else None
    return obj


def _only(path: tuple[str, ...], value: Any) -> Object:
    return {path[0]: _only(path[1:], value) if path[1:] else value}


def _written(value: Any, fields: Object) -> Any:
    """Return the parts of the value that a manager owns. The items of lists keep their keys."""
    if isinstance(value, dict) and fields:
        return {name: _written(below, fields[f"f:{name}"]) for name, below in value.items() if f"f:{name}" in fields}
    if isinstance(value, list) and fields:
        items = ((key, item_of(value, key)) for key in fields if key.startswith("k:"))
        return [orjson.loads(key[2:]) | _written(item, fields[key]) for key, item in items if item is not None]
    return value
