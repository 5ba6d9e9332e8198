"""
Track lists and maps that a client explicitly sent as empty.

Storage and most validation rules treat an empty collection like an absent one. But a client that sends an empty list
owns the field, and validation errors show the submitted value, so the write path restores them for those two purposes.
"""

from collections.abc import Iterable
from typing import Any, NamedTuple

from cluster.machinery.objects import Object


class GivenEmpty(NamedTuple):
    path: tuple[str | int, ...]
    """Keys and indexes from the object's root. The last element is the field name."""
    value: Any
    """`[]` or `{}`."""
    written: bool
    """Whether the field is serialized as null when empty. Other fields are omitted."""


def restore_empty_values(obj: Object, empty_values: Iterable[GivenEmpty]) -> list[tuple[Object, str]]:
    """Restore, in place, the empty values whose fields are still unset. Return each changed (parent, key)."""
    changed = []
    for empty_value in empty_values:
        holder = _holder(obj, empty_value)
        if holder is not None:
            name = str(empty_value.path[-1])
            holder[name] = empty_value.value
            changed.append((holder, name))
    return changed


def is_still_unset(obj: Object, empty_value: GivenEmpty) -> bool:
    """Return whether the field is still unset, even after defaulting."""
    return _holder(obj, empty_value) is not None


def _holder(obj: Object, empty_value: GivenEmpty) -> Object | None:
    """Return the field's parent object if the field is currently unset."""
    holder: Any = obj
    try:
        for key in empty_value.path[:-1]:
            holder = holder[key]
    except (KeyError, IndexError, TypeError):
        return None  # an ancestor has been replaced
    return holder if isinstance(holder, dict) and holder.get(empty_value.path[-1]) is None else None
