"""Parse JSON, adding the depth limit and duplicate key detection that orjson lacks."""

import contextlib
import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate, islice
from typing import Any

import orjson

from cluster.machinery.go_compat import go_json
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import shortened

DEPTH_LIMIT = 200
"""Maximum nesting depth. Go allows 10,000, but real objects need at most 40 and Hanse traverses them recursively."""
COLLECTION_LIMIT = 250_000
"""The maximum number of objects and arrays in a document. The largest CRDs have about 20,000."""
_DUPLICATE_LIMIT = 100
"""The maximum number of duplicate keys that are reported, as upstream."""

_ESCAPED_COLON = re.compile(rb"\\u003[aA]")
_UNDECODED = re.compile("[\udc80-\udcff]")
_SURROGATE = re.compile(rb"\\u[dD][89a-fA-F][0-9a-fA-F]{2}")
_ESCAPES = re.compile(rb"(\\\\|\\u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2})|" + _SURROGATE.pattern)
"""An escaped backslash or a surrogate pair, which are kept; otherwise a lone surrogate."""


def parse(data: bytes) -> Any:
    """Return a JSON value, with U+FFFD for what is not Unicode, as in Go. Raises ValueError with Go's message."""
    return _parsed(data)[0]


def _parsed(data: bytes) -> tuple[Any, bytes]:
    """Return a JSON value and the valid Unicode text that it was parsed from."""
    try:
        return orjson.loads(data), data
    except orjson.JSONDecodeError as error:
        detail = str(error)
    if (repaired := _as_unicode(data)) != data:
        with contextlib.suppress(orjson.JSONDecodeError):  # the error in the original is reported
            return orjson.loads(repaired), repaired
    raise ValueError(go_json.syntax_error(data) or detail)


def _as_unicode(data: bytes) -> bytes:
    """Replace each byte that is not UTF-8 and each escaped lone surrogate."""
    if not data.isascii():
        data = _UNDECODED.sub("\ufffd", data.decode(errors="surrogateescape")).encode()
    if _SURROGATE.search(data):
        data = _ESCAPES.sub(lambda escape: escape[1] or rb"\ufffd", data)
    return data


def load(data: bytes) -> tuple[Any, list[str]]:
    """Return a JSON value and its duplicate keys. Raises ValueError with Go's message."""
    value, data = _parsed(data)
    brackets = data.count(b"{") + data.count(b"[")
    if brackets > DEPTH_LIMIT and is_too_deep(value):
        raise ValueError("exceeded max depth")
    if brackets > COLLECTION_LIMIT:
        check_collections(value)
    return value, _duplicate_fields(data, value)


def in_reading_order(data: bytes, errors: Sequence[str]) -> list[str]:
    """Sort duplicate and unknown field errors by their position in the JSON input, as Go's decoder reports them."""
    met: dict[str, int] = {}
    wanted = set(errors)

    def walk(value: Any, path: str) -> None:
        if isinstance(value, _Pairs):
            seen = set()
            for key, child in value.pairs:
                inner = shortened(f"{path}.{key}" if path else key)
                fault = f'{"duplicate" if key in seen else "unknown"} field "{inner}"'
                if fault in wanted:
                    met.setdefault(fault, len(met))
                seen.add(key)
                walk(child, inner)
        elif isinstance(value, list):
            for index, child in enumerate(value):
                walk(child, f"{path}[{index}]")

    walk(json.loads(_as_unicode(data), object_pairs_hook=_Pairs), "")
    return sorted(errors, key=lambda error: met.get(error, len(met)))


@dataclass(frozen=True)
class _Pairs:
    """A JSON object that keeps its duplicate keys."""

    pairs: list[tuple[str, Any]]


def go_kind(value: Any) -> str:
    """Return the name that Go's error messages use for a JSON value's type."""
    match value:
        case bool():
            return "bool"
        case str():
            return "string"
        case int() | float():
            return "number"
        case list():
            return "array"
        case dict():
            return "object"
        case _:
            return "null"


def is_too_deep(value: Any) -> bool:
    """Return whether the value is nested deeper than DEPTH_LIMIT. Iterative, since recursion could overflow."""
    return any(depth > DEPTH_LIMIT for depth, _ in enumerate(_levels(value)))


def check_collections(value: Any) -> None:
    """Raise ValueError if the value has more than COLLECTION_LIMIT objects and arrays."""
    if any(count > COLLECTION_LIMIT for count in accumulate(map(len, _levels(value)))):
        raise ValueError(f"more than {COLLECTION_LIMIT} objects and arrays")


def _levels(value: Any) -> Iterator[list[Any]]:
    """Yield the value, and then the objects and arrays at each depth below it."""
    level = [value]
    while level:
        yield level
        below: list[Any] = []
        for item in level:
            if isinstance(item, dict):
                below.extend(child for child in item.values() if isinstance(child, (dict, list)))
            elif isinstance(item, list):
                below.extend(child for child in item if isinstance(child, (dict, list)))
        level = below


def _duplicate_fields(data: bytes, value: Any) -> list[str]:
    """
    Return an error for each key that occurs twice in one object.

    orjson silently keeps the last value, so a duplicate key removes at least one colon from its output. Only an escaped
    colon can add one. The body is parsed again, with the slower parser that sees all pairs, only in these two cases.
    """
    if data.count(b":") == orjson.dumps(value).count(b":") and not (b"\\" in data and _ESCAPED_COLON.search(data)):
        return []
    repeated: dict[int, list[str]] = {}
    kept = []

    def build(pairs: list[tuple[str, Any]]) -> Object:
        built = dict(pairs)
        if len(built) != len(pairs):
            seen: set[str] = set()
            repeated[id(built)] = [key for key, _ in pairs if key in seen or seen.add(key)]  # type: ignore[func-returns-value]
            kept.append(built)
        return built

    tree = json.loads(data, object_pairs_hook=build)
    return list(islice(_duplicate_paths(tree, "", repeated), _DUPLICATE_LIMIT)) if repeated else []


def _duplicate_paths(value: Any, path: str, repeated: dict[int, list[str]]) -> Iterator[str]:
    if isinstance(value, dict):
        prefix = f"{path}." if path else ""
        yield from (f'duplicate field "{prefix}{key}"' for key in dict.fromkeys(repeated.get(id(value), ())))
        for key, child in value.items():
            if isinstance(child, (dict, list)):
                yield from _duplicate_paths(child, shortened(prefix + key), repeated)
    elif isinstance(value, list):
        for index, child in enumerate(value):
            if isinstance(child, (dict, list)):
                yield from _duplicate_paths(child, f"{path}[{index}]", repeated)
