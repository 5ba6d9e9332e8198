"""
Sets of field paths in FieldsV1 format, the paths of an object, and the paths in which two objects differ.

A set is a tree of dicts, the same in memory as on the wire: `f:name` for a field, `k:{...}` for an item of a keyed
list, `v:...` for an item of a set. A path is a member if its node is empty or has the key `.`. Sets share subtrees, so
they are never modified in place. Source: structured-merge-diff, fieldpath and typed, whose membership rules this
follows exactly.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

import orjson

from cluster.machinery.field_errors import quoted
from cluster.machinery.json_values import json_equal, json_key, plain_numbers
from cluster.machinery.memo import KIB, MIB, Memo, content_key
from cluster.machinery.objects import Object
from cluster.machinery.shapes import ANY, Shape

FieldSet = dict[str, Any]
Node = dict[str, Any] | None
"""The subtree under one path element, or None if there is none."""
MEMBER = "."
_LEAF: FieldSet = {}
_MISSING: Any = object()
_sorted_sets: Memo[bytes | None, bool] = Memo("sorted_field_sets", 512 * KIB)
_applied_specs: Memo[bytes | None, FieldSet] = Memo("applied_pod_spec_fields", 2 * MIB, entry_limit=512 * KIB)
_created_specs: Memo[bytes | None, Node] = Memo("created_pod_spec_fields", 2 * MIB, entry_limit=512 * KIB)


def parse(fields: Any) -> FieldSet:
    """Validate and return untrusted FieldsV1 data. Raises ValueError."""
    if not isinstance(fields, dict):
        raise ValueError(f"FieldsV1 must be an object, not {type(fields).__name__}")
    for key, below in fields.items():
        if key != MEMBER and key[:2] not in ("f:", "k:", "v:", "i:"):
            raise ValueError(f"missing colon or unknown type in path element {key!r}")
        if below:
            parse(below)
        elif below != {}:
            raise ValueError(f"FieldsV1 must be an object, not {type(below).__name__}")
    return fields


def parse_sorted(fields: Any) -> FieldSet:
    """Like `parse`, but the result is sorted. Most objects of a kind have the same few sets, which are checked once."""
    key = content_key(fields)
    if _sorted_sets.get(key):
        parsed: FieldSet = fields
        return parsed
    if orjson.dumps(parse(fields), option=orjson.OPT_SORT_KEYS) == key:
        _sorted_sets.put(key, True)
    return encode(fields)


def encode(fields: FieldSet) -> Object:
    """A sorted copy, for `managedFields`."""
    copied: Object = orjson.loads(orjson.dumps(fields, option=orjson.OPT_SORT_KEYS))
    return copied


def is_member(node: FieldSet) -> bool:
    return not node or MEMBER in node


def _as_member(node: FieldSet) -> FieldSet:
    return node if is_member(node) else {MEMBER: {}, **node}


def union(left: FieldSet, right: FieldSet) -> FieldSet:
    if not left or not right:
        return left or right
    both = dict(left)
    for key, node in right.items():
        if key == MEMBER:
            both[MEMBER] = {}
        elif key in both:
            own = both[key]
            merged = union(own, node) if own and node else own or node
            both[key] = _as_member(merged) if is_member(own) or is_member(node) else merged
        else:
            both[key] = node
    return both


def difference(left: FieldSet, right: FieldSet) -> FieldSet:
    """Members of `left` that are not members of `right`."""
    if not right:
        return left
    result: FieldSet = {}
    for key, node in left.items():
        if key == MEMBER:
            continue
        other = right.get(key)
        if other is None:
            result[key] = node
            continue
        if other == node:
            continue
        rest = _rebuilt(difference(node, other) if node else {}, member=is_member(node) and not is_member(other))
        if rest is not None:
            result[key] = rest
    return result


def _rebuilt(below: FieldSet, *, member: bool) -> Node:
    """Build a node from its remaining children."""
    bare = {key: node for key, node in below.items() if key != MEMBER} if MEMBER in below else below
    if not bare:
        return {} if member else None
    return {MEMBER: {}, **bare} if member else bare


def without_prefixes(fields: FieldSet, prefixes: FieldSet) -> FieldSet:
    """Return the set without the members of `prefixes` and their descendants."""
    if not prefixes:
        return fields
    result: FieldSet = {}
    for key, node in fields.items():
        other = prefixes.get(key) if key != MEMBER else None
        if other is None:
            result[key] = node
        elif not is_member(other):
            rest = _rebuilt(without_prefixes(node, other) if node else {}, member=is_member(node))
            if rest is not None:
                result[key] = rest
    return result


def intersection(left: FieldSet, right: FieldSet) -> FieldSet:
    result: FieldSet = {}
    for key, node in left.items():
        other = right.get(key)
        if key == MEMBER or other is None:
            continue
        rest = _rebuilt(intersection(node, other), member=is_member(node) and is_member(other))
        if rest is not None:
            result[key] = rest
    return result


def paths(fields: FieldSet, prefix: str = "") -> Iterator[str]:
    """Every member as upstream's errors write it: `.spec.containers[name="c"].image`."""
    for key, node in sorted(fields.items()):
        if key == MEMBER:
            continue
        shown = prefix + format_key(key)
        if is_member(node):
            yield shown
        yield from paths(node, shown)


def format_key(key: str) -> str:
    """Format one path element as errors show it."""
    kind, text = key[:2], key[2:]
    if kind == "f:":
        return f".{text}"
    if kind == "k:":
        keys = orjson.loads(text)
        return "[" + ",".join(f"{name}={_format_value(value)}" for name, value in keys.items()) + "]"
    return f"[={_format_value(orjson.loads(text))}]" if kind == "v:" else f"[{text}]"


def _format_value(value: Any) -> str:
    return quoted(value) if isinstance(value, str) else orjson.dumps(value).decode()


def item_key(shape: Shape, item: Any) -> str:
    """The path element of an item of a list that is a set or a map. Raises UnkeyedItemError."""
    if shape.list_type == "set":
        return "v:" + json_key(item).decode()
    if not isinstance(item, dict):
        raise UnkeyedItemError("associative list with keys may not have non-map elements")
    key_values = {}
    for name in shape.keys:
        value = item.get(name)
        if value is None:
            value = shape.defaults.get(name)
        if value is not None:
            key_values[name] = value
    if not key_values:
        raise UnkeyedItemError(
            "associative list with keys has an element that omits all key fields "
            f"[{' '.join(quoted(name) for name in shape.keys)}] (and doesn't have default values for any key fields)"
        )
    return "k:" + orjson.dumps(plain_numbers(key_values)).decode()


class UnkeyedItemError(ValueError):
    """An item of a keyed list has none of its key fields, so the object's paths cannot be computed."""


class Repeated(list[Any]):
    """All list items that share one key. They are owned as a unit."""


def _with(present: Any, item: Any) -> Repeated:
    return Repeated([*(present if type(present) is Repeated else [present]), item])


def items_by_key(shape: Shape, items: list[Any]) -> dict[str, Any]:
    """Return a keyed list's items by key, with duplicates grouped in a Repeated. Raises UnkeyedItemError."""
    by_key: dict[str, Any] = {}
    only = shape.keys[0] if len(shape.keys) == 1 else ""
    prefix = f'k:{{"{only}":"'
    for item in items:
        value = item.get(only) if only and type(item) is dict else None
        # The fast path gives the same result as item_key at a fifth of the cost.
        key = f'{prefix}{value}"}}' if type(value) is str and _is_plain(value) else item_key(shape, item)
        by_key[key] = _with(by_key[key], item) if key in by_key else item
    return by_key


def _is_plain(text: str) -> bool:
    """Return whether the string needs no escaping in JSON."""
    return text.isascii() and text.isprintable() and '"' not in text and "\\" not in text


def is_granular(shape: Shape, value: Any) -> bool:
    """Return whether the parts of the value are owned individually."""
    if type(value) is dict:
        return not shape.atomic and shape.kind in ("object", "map", "any")
    return type(value) is list and shape.kind == "list" and not shape.atomic


def is_struct_field(shape: Shape, key: str) -> bool:
    """A declared field, unlike a key of a map."""
    return key.startswith("f:") and shape.kind == "object" and key[2:] in shape.fields


def descend(shape: Shape, key: str) -> Shape:
    """The shape below a path element."""
    if key.startswith("f:"):
        return shape.child(key[2:])
    return shape.element if shape.kind == "list" else ANY


def members(value: Any, shape: Shape) -> Iterator[tuple[str, Any]]:
    """Yield the direct children of a granular value, by path element."""
    if isinstance(value, dict):
        for name, child in value.items():
            yield f"f:{name}", child
    else:
        yield from items_by_key(shape, value).items()


def field_set(shape: Shape, value: Any) -> FieldSet:
    """All paths that an applied configuration owns: its leaves, its list items, its empty maps."""
    if not shape.repeats:
        return _field_set(shape, value)
    key = content_key(value)
    return _applied_specs.get(key) or _applied_specs.put(key, _field_set(shape, value), _size_with_fields(key))


def _size_with_fields(key: bytes | None) -> int:
    """Estimate the bytes of a spec's key and field set. Measuring the set would take longer than computing it."""
    return 0 if key is None else 3 * len(key) + 80 * key.count(b":") + 300 * key.count(b"{") + 80 * key.count(b",")


def _field_set(shape: Shape, value: Any) -> FieldSet:
    result: FieldSet = {}
    prefix = "f:" if isinstance(value, dict) else ""
    for name, child in (value if prefix else items_by_key(shape, value)).items():
        key = f"{prefix}{name}"
        if (type(child) is not dict and type(child) is not list) or not is_granular(
            below := shape.child(name) if prefix else shape.element, child
        ):
            result[key] = _LEAF
            continue
        node = field_set(below, child)
        if not (prefix and shape.kind == "object" and name in shape.fields):
            result[key] = {MEMBER: {}, **node} if node else _LEAF
        elif node or isinstance(child, dict):
            result[key] = node
    return result


class Comparison(NamedTuple):
    added: FieldSet
    modified: FieldSet
    removed: FieldSet

    @property
    def taken(self) -> FieldSet:
        """The fields that the writer of the new object takes ownership of."""
        return union(self.modified, self.added)


def compare(shape: Shape, old: Object, new: Object) -> Comparison:
    """Paths in which `new` differs from `old`."""
    result = Comparison({}, {}, {})
    _compare_members(shape, old, new, result)
    return result


def _compare_members(shape: Shape, old: Any, new: Any, result: Comparison) -> None:
    """Add the differences between the children of two granular values (or nulls) to `result`."""
    prefix = "f:" if type(old or new) is dict else ""
    before, after = old or {}, new or {}
    if not prefix:
        before, after = items_by_key(shape, old or []), items_by_key(shape, new or [])
    for name, value in after.items():
        previous = before.get(name, _MISSING)
        if previous is value or json_equal(previous, value):
            continue
        key = prefix + name
        if previous is _MISSING:
            result.added[key] = _full_field_set(descend(shape, key), value)
        else:
            _compare_changed(descend(shape, key), key, previous, value, result)
    for name, value in before.items():
        if name not in after:
            result.removed[prefix + name] = _full_field_set(descend(shape, prefix + name), value)


def _compare_changed(shape: Shape, key: str, old: Any, new: Any, result: Comparison) -> None:
    """Compare a path element that exists in both objects with different values."""
    if (type(old) is Repeated) != (type(new) is Repeated):
        result.modified[key] = _LEAF
        parts = {name: part for name, part in _full_field_set(shape, old).items() if name != MEMBER}
        if parts and type(new) is Repeated:
            result.removed[key] = parts  # items with duplicate keys are owned as a unit
        return
    if not (old or new) or not ((old is None or is_granular(shape, old)) and (new is None or is_granular(shape, new))):
        result.modified[key] = _LEAF
        return
    below = Comparison({}, {}, {})
    _compare_members(shape, old, new, below)
    for own, foreign in zip(result, below, strict=True):
        if foreign:
            own[key] = foreign


def _full_field_set(shape: Shape, value: Any) -> FieldSet:
    """Return the node for an added or removed value: the value itself and all its descendants."""
    if not value or not is_granular(shape, value):
        return _LEAF
    node: FieldSet = {MEMBER: {}}
    if type(value) is list:
        element = shape.element
        for key, item in items_by_key(shape, value).items():
            node[key] = _full_field_set(element, item)
        return node
    for name, child in value.items():
        # Most children are scalars (about 200 in a Pod), so avoid a function call for each.
        is_leaf = type(child) is not dict and type(child) is not list
        node[f"f:{name}"] = _LEAF if is_leaf else _full_field_set(shape.child(name), child)
    return node


def created(shape: Shape, new: Object, left_out: FieldSet, prefixes: FieldSet) -> FieldSet:
    """
    Return the encoded field set that the creator of an object owns.

    Creates are the most frequent writes, so this does in one pass what would otherwise take a comparison with the
    kind's zero value, two subtractions and a copy.

    Args:
        left_out: Fields that are never owned. Only top-level and `metadata` fields are supported.
        prefixes: Top-level fields that this write cannot set.
    """
    zero = shape.zero
    result: FieldSet = {}
    for name in sorted(new):
        key, value = f"f:{name}", new[name]
        stripped = left_out.get(key, _MISSING)
        if key in prefixes or stripped == _LEAF:
            continue
        below = shape.child(name)
        if below.repeats and name in zero:
            node = _created_pod_spec(below, zero[name], value)
        elif stripped is _MISSING:
            node = _created_part(below, zero.get(name, _MISSING), value)
        else:
            before = zero.get(name) or {}
            parts = {
                f"f:{inner}": part
                for inner in sorted(value)
                if f"f:{inner}" not in stripped
                and (part := _created_part(below.child(inner), before.get(inner, _MISSING), value[inner])) is not None
            }
            node = parts or None
        if node is not None:
            result[key] = node
    return result


def _created_pod_spec(shape: Shape, zero: Object, spec: Any) -> Node:
    key = content_key(spec)
    return _created_specs.get(key) or _created_specs.put(key, _created_part(shape, zero, spec), _size_with_fields(key))


def _created_part(shape: Shape, zero: Any, value: Any) -> Node:
    """Return the node for a field, or None if the field equals the kind's zero value."""
    if zero is _MISSING:
        return _sorted_full_field_set(shape, value)
    if zero == value and type(zero) is type(value):
        return None
    existing = [candidate for candidate in (zero, value) if candidate is not None]
    if not any(existing) or not all(is_granular(shape, candidate) for candidate in existing):
        return {}
    if type(value) is dict:
        before = zero or {}
        parts = {
            f"f:{name}": part
            for name in sorted(value)
            if (part := _created_part(shape.child(name), before.get(name, _MISSING), value[name])) is not None
        }
        return parts or None
    items = items_by_key(shape, value or [])  # zero values never contain list items
    return {key: _sorted_full_field_set(shape.element, items[key]) for key in sorted(items)} or None


def _sorted_full_field_set(shape: Shape, value: Any) -> FieldSet:
    """`_full_field_set`, sorted."""
    if not value or not is_granular(shape, value):
        return _LEAF
    node: FieldSet = {MEMBER: _LEAF}
    if type(value) is list:
        items = items_by_key(shape, value)
        for key in sorted(items):
            node[key] = _sorted_full_field_set(shape.element, items[key])
        return node
    for name in sorted(value):
        child = value[name]
        is_leaf = type(child) is not dict and type(child) is not list
        node[f"f:{name}"] = _LEAF if is_leaf else _sorted_full_field_set(shape.child(name), child)
    return node


def with_named_fields(shape: Shape, fields: FieldSet) -> FieldSet:
    """Return the set with every declared field on the path to a member added as a member."""
    result: FieldSet = {}
    for key, node in fields.items():
        if key == MEMBER or not node:
            result[key] = node
            continue
        named = with_named_fields(descend(shape, key), node)
        result[key] = _as_member(named) if is_struct_field(shape, key) else named
    return result


def remove(shape: Shape, value: Any, fields: FieldSet) -> Any:
    """Return the value without the members of `fields`, or None for a map or list that becomes empty."""
    if not fields or not is_granular(shape, value):
        return value
    kept: list[tuple[str, Any]] = []
    for key, child in members(value, shape):
        node = fields.get(key)
        if node is None:
            kept.append((key, child))
        elif not is_member(node):
            rest = remove(descend(shape, key), child, node)
            if rest is not None or child is None:
                kept.append((key, rest))
    if not kept:
        return None
    if isinstance(value, dict):
        return {key[2:]: child for key, child in kept}
    return [item for _, child in kept for item in (child if type(child) is Repeated else (child,))]
