"""Defaulting helpers that follow upstream's Go types: a plain string is unset when empty, a pointer only when null."""

from collections.abc import Iterator, Sequence
from typing import Any

from cluster.machinery.objects import Object


def fill(obj: Object, key: str, value: Any) -> None:
    """Set a plain field if it is absent, null or an empty string."""
    if obj.get(key) in (None, ""):
        obj[key] = value


def fill_pointer(obj: Object, key: str, value: Any) -> None:
    """Set a pointer field if it is absent or null. An empty string is kept."""
    if obj.get(key) is None:
        obj[key] = value


def child(obj: Object, key: str) -> Object:
    """Return the mapping at `key`, creating it if absent, because upstream always serializes non-pointer structs."""
    nested = obj.get(key)
    if nested is None:
        nested = obj[key] = {}
    mapping: Object = nested
    return mapping


def items(obj: Object, key: str) -> Sequence[Object]:
    """The mappings of a list that may be absent or null."""
    listed = obj.get(key)
    return [item for item in listed if isinstance(item, dict)] if listed else ()


def mappings(obj: Object, *keys: str) -> Iterator[Object]:
    """Yield the values of these fields that are mappings."""
    for key in keys:
        value = obj.get(key)
        if isinstance(value, dict):
            yield value
