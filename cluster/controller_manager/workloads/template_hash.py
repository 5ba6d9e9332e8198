"""
Hash and compare Pod templates. Pure.

The alphabet is upstream's (no vowels, so no words). The hash input is Hanse's own canonical form, because only the
controller that computes a hash reads it.
"""

from typing import Any

import orjson

from cluster.machinery.objects import Object

_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
HASH_LABEL = "pod-template-hash"
_SELECTORS = ("labelSelector", "namespaceSelector")


def without_empty(value: Any) -> Any:
    """Return the value without nulls, empty lists and empty maps, which are equivalent to absent fields."""
    if isinstance(value, dict):
        cleaned = {key: without_empty(inner) for key, inner in value.items()}
        return {key: inner for key, inner in cleaned.items() if inner is not None and inner != {} and inner != []}
    if isinstance(value, list):
        return [without_empty(inner) for inner in value]
    return value


def is_equivalent(template: Object, other: Object) -> bool:
    """Compare two objects that contain Pod specs, ignoring empty fields that have no effect."""
    return bool(without_empty(template) == without_empty(other) and _selectors(template) == _selectors(other))


def _selectors(value: Any, path: tuple[str | int, ...] = ()) -> set[tuple[str | int, ...]]:
    """Return the paths of the label selectors. An empty selector matches everything, and an absent one nothing."""
    items = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    paths = {path} if path and path[-1] in _SELECTORS and value is not None else set()
    return paths.union(*(_selectors(inner, (*path, key)) for key, inner in items))


def canonical(template: Object, *ignored_labels: str) -> bytes:
    """Serialize a template so that equivalent templates give equal bytes."""
    cleaned = without_empty(template)
    metadata = dict(cleaned.get("metadata") or {})
    metadata.pop("creationTimestamp", None)
    labels = {key: value for key, value in (metadata.get("labels") or {}).items() if key not in ignored_labels}
    metadata["labels"] = labels
    return orjson.dumps({**cleaned, "metadata": metadata}, option=orjson.OPT_SORT_KEYS)


def same_template(template: Object, other: Object) -> bool:
    return canonical(template, HASH_LABEL) == canonical(other, HASH_LABEL) and _selectors(template) == _selectors(other)


def fnv32a(data: bytes) -> int:
    value = 0x811C9DC5
    for byte in data:
        value = ((value ^ byte) * 0x01000193) & 0xFFFFFFFF
    return value


def template_hash(template: Object, collisions: int = 0) -> str:
    """Return a hash of up to ten characters. `collisions` (the status's collisionCount) changes the hash."""
    data = canonical(template, HASH_LABEL) + (str(collisions).encode() if collisions else b"")
    return safe_encode(str(fnv32a(data)))


def safe_encode(text: str) -> str:
    return "".join(_ALPHABET[ord(letter) % len(_ALPHABET)] for letter in text)
