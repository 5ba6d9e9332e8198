"""
Merge an applied configuration into the live object: maps by key, lists by item key, atomic values by replacement.

Source: structured-merge-diff, typed (merge.go), which also defines the order of list items.
"""

from typing import Any

from cluster.machinery.memo import KIB, Memo, content_key
from cluster.machinery.objects import Object
from cluster.machinery.server_side_apply import field_sets
from cluster.machinery.shapes import Shape

_already_applied: Memo[bytes | None, bool] = Memo("already_applied_pod_specs", 512 * KIB)


def merge(shape: Shape, live: Object, applied: Object) -> Object:
    """Return the merged object, which shares parts with both arguments."""
    return _merge_map(shape, live, applied)


def _merge_value(shape: Shape, live: Any, applied: Any) -> Any:
    if not field_sets.is_granular(shape, applied) or not field_sets.is_granular(shape, live):
        return applied
    if shape.repeats and type(live) is dict and type(applied) is dict:
        return _merge_pod_spec(shape, live, applied)
    if isinstance(applied, dict):
        return _merge_map(shape, live, applied) if isinstance(live, dict) else applied
    return _merge_list(shape, live, applied)


def _merge_pod_spec(shape: Shape, live: Object, applied: Object) -> Object:
    """Merge a Pod spec. Controllers and GitOps tools apply the same one over and over, which changes nothing."""
    key = content_key([live, applied])
    if _already_applied.get(key):
        return live
    merged = _merge_map(shape, live, applied)
    if merged == live and content_key([merged, applied]) == key:  # `==` alone takes 1.0 for 1
        _already_applied.put(key, True)
    return merged


def _merge_map(shape: Shape, live: Object, applied: Object) -> Object:
    merged = dict(live)
    for key, value in applied.items():
        has_parts = type(value) is dict or type(value) is list
        merged[key] = _merge_value(shape.child(key), live[key], value) if has_parts and key in live else value
    return merged


def _merge_list(shape: Shape, live: list[Any], applied: list[Any]) -> list[Any]:
    """Merge keyed lists. Live-only items keep their position; shared and new items follow the applied order."""
    left, right = field_sets.items_by_key(shape, live), field_sets.items_by_key(shape, applied)
    left_keys, right_keys = list(left), list(right)
    if left_keys == right_keys:
        return [_merge_value(shape.element, left[key], right[key]) for key in right_keys]
    merged: list[Any] = []
    shared = (key for key in right_keys if key in left)
    upcoming = next(shared, None)
    at_left = at_right = 0
    while at_left < len(left_keys) or at_right < len(right_keys):
        own = left_keys[at_left] if at_left < len(left_keys) else None
        if own is not None and own not in right:
            merged += left[own] if type(left[own]) is field_sets.Repeated else (left[own],)
            at_left += 1
            continue
        if own is not None and own != upcoming:
            at_left += 1  # a shared item that the applied order puts elsewhere
            continue
        key = right_keys[at_right]
        merged.append(_merge_value(shape.element, left[key], right[key]) if key in left else right[key])
        at_right += 1
        if key == upcoming:
            upcoming = next(shared, None)
        if key == own:
            at_left += 1
    return merged
