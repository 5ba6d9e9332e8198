"""
JSON Patch (RFC 6902) with upstream's limits and deviations: negative indexes are allowed, the root cannot be patched,
and `replace` sets a missing key.

Source: apiserver, pkg/endpoints/handlers/patch.go. As upstream, errors do not identify the failed operation.
"""

from typing import Any

import orjson

from cluster.machinery import json_document
from cluster.machinery.json_document import go_kind
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import BadRequest, Invalid, RequestEntityTooLarge

OPERATION_LIMIT = 10_000
COPY_LIMIT = 3 * 1024 * 1024
"""The maximum number of bytes that all `copy` operations of a patch may add."""


class _Inapplicable(Exception):
    """An operation cannot be applied to this document."""


def apply(doc: Object, ops: Any, *, strict: bool = False) -> Object:
    """
    Return a patched copy of `doc`. With `strict`, `replace` requires an existing target, as in the RFC.

    Raises:
        BadRequest: `ops` is not a list of operations.
        RequestEntityTooLarge: There are too many operations.
        Invalid: An operation does not apply, or a test fails.
    """
    operations = _checked(ops)
    patched: Any = copy_object(doc)
    copied = 0
    try:
        for operation in operations:
            if operation.get("op") == "copy":
                copied += len(orjson.dumps(_get(patched, _pointer(operation, "from"))))
                if copied > COPY_LIMIT:
                    raise _Inapplicable
            if strict and operation.get("op") == "replace":
                _get(patched, _pointer(operation, "path"))
            _apply_one(patched, operation)
        # Repeated JSON patches can nest an object ever deeper, until it could no longer be serialized.
        if json_document.is_too_deep(patched):
            raise _Inapplicable
        if copied > json_document.COLLECTION_LIMIT:
            json_document.check_collections(patched)
    except (_Inapplicable, ValueError, orjson.JSONEncodeError):  # orjson cannot copy a value that is nested too deeply
        raise Invalid("the server rejected our request due to an error in our request", details={}) from None
    result: Object = patched
    return result


def _checked(ops: Any) -> list[Object]:
    go_type = "Go value of type []handlers.jsonPatchOp"
    if not isinstance(ops, list):
        raise BadRequest(f"error decoding patch: json: cannot unmarshal {go_kind(ops)} into {go_type}")
    if len(ops) > OPERATION_LIMIT:
        raise RequestEntityTooLarge(
            f"The allowed maximum operations in a JSON patch is {OPERATION_LIMIT}, got {len(ops)}"
        )
    for operation in ops:
        if not isinstance(operation, dict):
            raise BadRequest(
                f"error decoding patch: json: cannot unmarshal {go_kind(operation)} into "
                "Go value of type handlers.jsonPatchOp"
            )
    return ops


def _apply_one(doc: Any, operation: Object) -> None:
    path = _pointer(operation, "path")
    match operation.get("op"):
        case "add":
            _add(doc, path, operation.get("value"))
        case "remove":
            _remove(doc, path)
        case "replace":
            _replace(doc, path, operation.get("value"))
        case "move":
            value = _get(doc, _pointer(operation, "from"))
            _remove(doc, _pointer(operation, "from"))
            _add(doc, path, value)
        case "copy":
            _add(doc, path, _copy(_get(doc, _pointer(operation, "from"))))
        case "test":
            _test(doc, path, operation.get("value"))
        case _:
            raise _Inapplicable


def _copy(value: Any) -> Any:
    return orjson.loads(orjson.dumps(value))


def _pointer(operation: Object, name: str) -> list[str]:
    text = operation.get(name)
    if not isinstance(text, str) or (text and not text.startswith("/")):
        raise _Inapplicable
    return [part.replace("~1", "/").replace("~0", "~") for part in text.split("/")[1:]]


def _get(doc: Any, path: list[str]) -> Any:
    value = doc
    for part in path:
        if isinstance(value, dict):
            if part not in value:
                raise _Inapplicable
            value = value[part]
        elif isinstance(value, list):
            value = value[_index(part, len(value) - 1)]
        else:
            raise _Inapplicable
    return value


def _parent(doc: Any, path: list[str]) -> Any:
    if not path:
        raise _Inapplicable
    parent = _get(doc, path[:-1])
    if not isinstance(parent, (dict, list)):
        raise _Inapplicable
    return parent


def _index(part: str, highest: int) -> int:
    """Parse an array index from 0 to `highest`. Negative indexes count from the end."""
    digits = part.removeprefix("-")
    if not (digits.isascii() and digits.isdigit()) or (len(digits) > 1 and digits[0] == "0") or len(digits) > 9:
        raise _Inapplicable
    index = int(part)
    if index < 0:
        index += highest + 1
    if not 0 <= index <= highest:
        raise _Inapplicable
    return index


def _add(doc: Any, path: list[str], value: Any) -> None:
    parent, last = _parent(doc, path), path[-1]
    if isinstance(parent, dict):
        parent[last] = value
    elif last == "-":
        parent.append(value)
    else:
        parent.insert(_index(last, len(parent)), value)


def _remove(doc: Any, path: list[str]) -> None:
    parent, last = _parent(doc, path), path[-1]
    if isinstance(parent, list):
        del parent[_index(last, len(parent) - 1)]
    elif last in parent:
        del parent[last]
    else:
        raise _Inapplicable


def _replace(doc: Any, path: list[str], value: Any) -> None:
    parent, last = _parent(doc, path), path[-1]
    if isinstance(parent, list):
        parent[_index(last, len(parent) - 1)] = value
    else:
        parent[last] = value


def _test(doc: Any, path: list[str], expected: Any) -> None:
    try:
        actual = _get(doc, path)
    except _Inapplicable:
        if expected is None:
            return  # as upstream, a test for null passes on a missing value
        raise
    if not json_equal(actual, expected):
        raise _Inapplicable
