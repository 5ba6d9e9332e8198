"""
Strategic merge patch: like a merge patch, but lists are merged by key where the schema specifies it.

Directives in a patch: `$patch` (replace, delete, merge), `$retainKeys`, `$setElementOrder/LIST`,
`$deleteFromPrimitiveList/LIST`. Source: k8s.io/apimachinery, pkg/util/strategicpatch.
"""

from collections import deque
from collections.abc import Hashable, Sequence
from typing import Any

from cluster.machinery.go_compat.go_printing import format_go_value
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.patches.merge_patch import require_map
from cluster.machinery.shapes import ANY, Field, Shape, Shaped
from cluster.machinery.status_errors import ApiError, BadRequest

_PATCH = "$patch"
_RETAIN_KEYS = "$retainKeys"
_ORDER = "$setElementOrder/"
_DELETE_VALUES = "$deleteFromPrimitiveList/"
_UNKNOWN = Field(ANY)


def apply(resource: Shaped | Shape, doc: Object, patch: Any) -> Object:
    """The patched document; neither argument is changed. Raises BadRequest for a malformed patch."""
    shape = resource if isinstance(resource, Shape) else resource.shape
    return apply_in_place(shape, copy_object(doc), patch)


def apply_in_place(shape: Shape, doc: Object, patch: Any) -> Object:
    """Like `apply`, but the fields of `doc` that the patch mentions may be modified."""
    return _merge_map(shape, doc, copy_object(require_map(patch)))


def _field(shape: Shape, name: str) -> Field:
    if shape.kind == "map":
        return Field(shape.element)
    return shape.fields.get(name, _UNKNOWN)


def _strategies(field: Field) -> tuple[str, ...]:
    return tuple(field.patch_strategy.split(",")) if field.patch_strategy else ()


def _merge_map(shape: Shape, original: Object, patch: Object) -> Object:
    """Merge `patch` into `original`. Both are modified."""
    directive = patch.pop(_PATCH, None)
    if directive == "replace":
        return patch
    if directive == "delete":
        return {}
    if directive is not None:
        raise _failed(f"unknown patch type: {directive} in map: {format_go_value({_PATCH: directive, **patch})}")
    _retain_keys(original, patch)
    _set_element_orders(shape, original, patch)
    for key, value in patch.items():
        if key.startswith(_DELETE_VALUES):
            _delete_values(original, key.removeprefix(_DELETE_VALUES), value)
        elif value is None:
            original.pop(key, None)
        elif type(value) is not dict and type(value) is not list:
            original[key] = value
        elif (merged := _merge_value(_field(shape, key), original.get(key), value)) is not None:
            original[key] = merged
        else:
            original.pop(key, None)
    return original


def _merge_value(field: Field, original: Any, value: Any) -> Any:
    strategies = _strategies(field)
    if isinstance(original, dict) and isinstance(value, dict):
        return value if "replace" in strategies else _merge_map(field.shape, original, value)
    if isinstance(original, list) and isinstance(value, list):
        return _merge_list(field, original, value) if "merge" in strategies else value
    return _without_directives(value)


def _retain_keys(original: Object, patch: Object) -> None:
    """Apply `$retainKeys`: remove the keys that it does not list, as for a union such as a volume source."""
    if _RETAIN_KEYS not in patch:
        return
    retained = patch.pop(_RETAIN_KEYS)
    named = {key for key in patch if not key.startswith("$")}
    if not isinstance(retained, list) or not named <= set(map(str, retained)):
        raise BadRequest("invalid patch format of retainKeys")
    kept = set(map(_hashable, retained))
    for key in [key for key in original if key not in kept]:
        del original[key]


def _delete_values(original: Object, name: str, values: Any) -> None:
    if not isinstance(values, list):
        raise BadRequest("invalid patch format of primitive list")
    if isinstance(original.get(name), list):
        deleted = set(map(_hashable, values))
        original[name] = [item for item in original[name] if _hashable(item) not in deleted]


def _set_element_orders(shape: Shape, original: Object, patch: Object) -> None:
    """Merge and reorder the lists that have a `$setElementOrder` directive."""
    for directive in [key for key in patch if key.startswith(_ORDER)]:
        order = patch.pop(directive)
        name = directive.removeprefix(_ORDER)
        field = _field(shape, name)
        before, change = original.get(name), patch.pop(name, None)
        if not isinstance(order, list) or not isinstance(change, list | None) or not isinstance(before, list | None):
            raise BadRequest("invalid patch format of setElementOrder list")
        _require_ordered(change, order, field.merge_key)
        if before is None and change is None:
            continue
        if before is None:
            merged = _without_directives(change)
        elif change is None:
            merged = before
        else:
            merged = _merge_value(field, list(before), change)
        original[name] = _ordered(merged, order, before or [], field.merge_key)


def _require_ordered(change: list[Any] | None, order: list[Any], key: str) -> None:
    """Require that the patched items appear in the order directive, in the same sequence."""
    kept = [item for item in change or () if not (isinstance(item, dict) and item.get(_PATCH) == "delete")]
    positions = _positions(order, key)
    places = [
        positions.get(_identity(item, key), -1) for item in kept if not (isinstance(item, dict) and _PATCH in item)
    ]
    if any(location < 0 for location in places) or places != sorted(places):
        listed = f"{format_go_value(kept)}\n doesn't match $setElementOrder list:\n{format_go_value(list(order))}\n"
        raise _failed(f"The order in patch list:\n{listed}")


def _merge_list(field: Field, original: list[Any], patch: list[Any]) -> list[Any]:
    if not original and not patch:
        return original
    if any(isinstance(item, list) for item in (*original, *patch)):
        raise BadRequest("lists of lists are not supported")
    if not any(isinstance(item, dict) for item in (*original, *patch)):
        merged = list(dict.fromkeys([*original, *patch]))
        return _ordered(merged, patch, original, "")
    key = field.merge_key
    if not key:
        raise BadRequest(f"cannot merge lists without merge key for type {field.shape.element.go}")
    remaining, changes = _special_items(original, patch, key)
    if changes is None:
        return remaining
    merged = _merge_items(field.shape.element, remaining, changes, key)
    return _ordered(merged, changes, original, key)


def _special_items(original: list[Any], patch: list[Any], key: str) -> tuple[list[Any], list[Any] | None]:
    """Apply items with `$patch`. Return the remaining list and the changes, which are None after a `replace`."""
    changes, replaces, deleted = [], False, set()
    for item in patch:
        directive = item.get(_PATCH) if isinstance(item, dict) else None
        if directive is None:
            changes.append(item)
        elif directive == "delete":
            deleted.add(_hashable(_key_value(item, key)))
        elif directive == "replace":
            replaces = True
        else:
            raise _failed(f"unknown patch type: {directive} in map: {format_go_value(item)}")
    if deleted:
        original = [item for item in original if not (isinstance(item, dict) and _identity(item, key) in deleted)]
    return (changes, None) if replaces else (original, changes)


def _merge_items(element: Shape, original: list[Any], changes: list[Any], key: str) -> list[Any]:
    merged = list(original)
    positions = _positions([item if isinstance(item, dict) else None for item in merged], key)
    for change in changes:
        at = positions.setdefault(_hashable(_key_value(change, key)), len(merged))
        if at == len(merged):
            merged.append(change)
        else:
            merged[at] = _merge_map(element, merged[at], dict(change))
    return merged


def _key_value(item: Any, key: str) -> Any:
    if not isinstance(item, dict) or item.get(key) is None:
        raise _failed(f"map: {format_go_value(item)} does not contain declared merge key: {key}")
    return item[key]


def _failed(text: str) -> ApiError:
    """Return a 500 error, for invalid patches that upstream reports as internal errors."""
    return ApiError(text, code=500, reason="")


def _hashable(value: Any) -> Hashable:
    """Return a dictionary key that is equal for equal JSON values."""
    if type(value) is str:
        return value
    if isinstance(value, dict):
        return frozenset((name, _hashable(child)) for name, child in value.items())
    if isinstance(value, list):
        return tuple(map(_hashable, value))
    scalar: Hashable = value
    return scalar


def _identity(item: Any, key: str) -> Hashable:
    return _hashable(item.get(key) if key and isinstance(item, dict) else item)


def _positions(order: Sequence[Any], key: str) -> dict[Hashable, int]:
    """Return the index of the first item with each identity."""
    positions: dict[Hashable, int] = {}
    for index, item in enumerate(order):
        positions.setdefault(_identity(item, key), index)
    return positions


def _ordered(merged: list[Any], patch_order: Sequence[Any], server_order: Sequence[Any], key: str) -> list[Any]:
    """
    Order the items in the patch by the patch's order, and the others by the server's order.

    When interleaving the two, the server's order decides if it contains both candidates; otherwise the patched item
    comes first.
    """
    in_patch, on_server = _positions(patch_order, key), _positions(server_order, key)
    items = [(_identity(item, key), item) for item in merged]
    named = deque(sorted((item for item in items if item[0] in in_patch), key=lambda item: in_patch[item[0]]))
    others = deque(
        sorted((item for item in items if item[0] not in in_patch), key=lambda item: on_server.get(item[0], -1))
    )
    result = []
    while named and others:
        left, right = on_server.get(others[0][0], -1), on_server.get(named[0][0], -1)
        result.append((others if 0 <= left < right else named).popleft())
    return [item for _, item in (*result, *named, *others)]


def _without_directives(value: Any) -> Any:
    """Drop nulls and maps with `$patch` from a newly added value. Return None if nothing remains."""
    if isinstance(value, dict):
        if _PATCH in value:
            return None
        kept = {key: _without_directives(child) for key, child in value.items()}
        return {key: child for key, child in kept.items() if child is not None}
    if isinstance(value, list):
        return [item for item in map(_without_directives, value) if item is not None]
    return value
