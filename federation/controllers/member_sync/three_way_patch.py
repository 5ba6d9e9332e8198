"""
Computes a three-way patch from the last applied, desired and live object, for servers without server-side apply.

Fields that are no longer desired are removed, differing fields are set, and all others are left alone. Lists merge by
key if the kind's shape defines one (strategic merge patch), and are otherwise replaced (JSON merge patch). Pure.
"""

from collections.abc import Iterator
from typing import Any

from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object
from cluster.machinery.shapes import Field, Shape

_NOTHING: Any = object()


def three_way_patch(shape: Shape | None, last: Object, wanted: Object, live: Object) -> Object:
    """Return a strategic merge patch if there is a shape, else a JSON merge patch. Empty if nothing differs."""
    return _map(shape, last, wanted, live)


def _map(shape: Shape | None, last: Object, wanted: Object, live: Object) -> Object:
    patch: Object = {}
    for name, value in wanted.items():
        if value is None:
            continue
        if name not in live:
            patch[name] = value
            continue
        field = _field(shape, name)
        below = _value(field, last.get(name), value, live[name])
        if below is not _NOTHING:
            patch[name] = below
        if field is not None and _is_set(field, value, live[name]):
            gone = [item for item in last.get(name) or () if item not in value and item in live[name]]
            if gone:
                patch[f"$deleteFromPrimitiveList/{name}"] = gone
    for name in last:
        if name not in wanted and name in live:
            patch[name] = None
    return patch


def _field(shape: Shape | None, name: str) -> Field | None:
    """Return the field's schema, or None to use JSON merge semantics."""
    if shape is None:
        return None
    if shape.kind == "map":
        return Field(shape.element)
    return shape.fields.get(name)


def _value(field: Field | None, last: Any, wanted: Any, live: Any) -> Any:
    if isinstance(wanted, dict) and isinstance(live, dict):
        patch = _map(field.shape if field else None, last if isinstance(last, dict) else {}, wanted, live)
        if patch and field is not None and "retainKeys" in field.patch_strategy.split(","):
            patch["$retainKeys"] = sorted(wanted)
        return patch or _NOTHING
    if isinstance(wanted, list) and isinstance(live, list) and field is not None:
        if _is_set(field, wanted, live):
            missing = [item for item in wanted if item not in live]
            return missing or _NOTHING
        if _is_keyed(field, wanted, live):
            patched = list(_items(field, last if isinstance(last, list) else [], wanted, live))
            return patched or _NOTHING
    return _NOTHING if json_equal(wanted, live) else wanted


def _items(field: Field, last: list[Any], wanted: list[Any], live: list[Any]) -> Iterator[Any]:
    key = field.merge_key
    existing, before = _by_key(live, key), _by_key(last, key)
    for item in wanted:
        name = item[key]
        if name not in existing:
            yield item
            continue
        patch = _map(field.shape.element, before.get(name) or {}, item, existing[name])
        if patch:
            yield {key: name, **patch}
    names = {item[key] for item in wanted}
    for name in before:
        if name not in names and name in existing:
            yield {key: name, "$patch": "delete"}


def _by_key(items: list[Any], key: str) -> dict[Any, Object]:
    return {item[key]: item for item in items if isinstance(item, dict) and isinstance(item.get(key), (str, int))}


def _has_merge_strategy(field: Field) -> bool:
    return "merge" in field.patch_strategy.split(",")


def _is_set(field: Field, wanted: Any, live: Any) -> bool:
    if not (_has_merge_strategy(field) and not field.merge_key and isinstance(wanted, list) and isinstance(live, list)):
        return False
    return not any(isinstance(item, (dict, list)) for item in (*wanted, *live))


def _is_keyed(field: Field, wanted: list[Any], live: list[Any]) -> bool:
    return (
        _has_merge_strategy(field)
        and bool(field.merge_key)
        and all(
            isinstance(item, dict) and isinstance(item.get(field.merge_key), (str, int)) for item in (*wanted, *live)
        )
    )
