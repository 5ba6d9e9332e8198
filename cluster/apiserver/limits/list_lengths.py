"""Limits the lists of objects in built-in kinds, such as containers, which admission and controllers iterate over."""

from typing import Any

from cluster.machinery.objects import Object
from cluster.machinery.shapes import Shape
from cluster.machinery.status_errors import RequestEntityTooLarge

ITEM_LIMIT = 10_000


def check(shape: Shape, new: Object, old: Object | None) -> None:
    """Raise RequestEntityTooLarge for a list above the limit. A stored object may keep the length that it has."""
    length, name = _longest(shape, new, "")
    if length > ITEM_LIMIT and (old is None or length > _longest(shape, old, "")[0]):
        raise RequestEntityTooLarge(f"Request entity too large: {name} has {length} items, limit is {ITEM_LIMIT}")


def _longest(shape: Shape, value: Any, name: str) -> tuple[int, str]:
    """Return the length and field name of the longest list of objects."""
    lengths = [(0, "")]
    if shape.kind == "object" and isinstance(value, dict):
        fields = shape.fields
        lengths += [
            _longest(fields[key].shape, child, key)
            for key, child in value.items()
            if key in fields and isinstance(child, (dict, list))
        ]
    elif shape.kind == "list" and shape.element.kind == "object" and isinstance(value, list):
        lengths += [(len(value), name), *(_longest(shape.element, item, name) for item in value)]
    return max(lengths)
