"""Patches JSON and YAML documents that are embedded in string fields, such as a ConfigMap's `data`. Pure."""

import json
from collections.abc import Callable, Sequence
from typing import Any

from cluster.machinery import yaml_document
from cluster.machinery.objects import Object
from cluster.machinery.patches import json_patch
from cluster.machinery.status_errors import ApiError

_DEPTH = 100
_YAML_FACTOR = 10
"""How much longer a value takes to read and write as YAML than to copy."""


def change(obj: Object, path: str, form: str, operations: Sequence[Object], spend: Callable[[int], None]) -> Object:
    """
    Patch the document at `path`. A missing path is not an error, because one rule applies to many objects.

    Args:
        path: JSON pointer to a string.
        form: json or yaml. YAML comments and quoting are not preserved.
        spend: Called with the number of values to process, before each step.

    Raises ValueError if the string is not such a document or an operation does not apply.
    """
    location = _locate(obj, path)
    if location is None:
        return obj
    holder, key = location
    if not isinstance(holder[key], str):
        raise ValueError(f"{path} is not a string")
    values = values_in(holder[key].encode())
    spend(values * (_YAML_FACTOR if form == "yaml" else 1))
    document = {"": read(holder[key], path, form)}
    for number, operation in enumerate(operations, 1):
        description = f"{form} operation {number} ({operation.get('op')} {operation.get('path')}) at {path}"
        if operation["path"] and not operation["path"].startswith("/"):
            raise ValueError(f"{description}: a path must be empty or start with /")
        try:
            document = json_patch.apply(document, [{**operation, "path": f"/{operation['path']}"}], strict=True)
        except ApiError:
            raise ValueError(f"{description} does not apply to the document") from None
        if operation.get("op") == "copy":
            values = values_in(json.dumps(document).encode())
            spend(values * (_YAML_FACTOR if form == "yaml" else 1))
        spend(values)
    holder[key] = serialize(document.get(""), form)
    return obj


def values_in(text: bytes) -> int:
    """Estimate the number of values in JSON or YAML without parsing it. 100 bytes count as one more."""
    return sum(map(text.count, (b",", b"\n", b"[", b"{"))) + len(text) // 100


def _locate(obj: Object, path: str) -> tuple[dict[str, Any], str] | None:
    """Return the map that contains the string, and its key."""
    *above, last = [part.replace("~1", "/").replace("~0", "~") for part in path.split("/")[1:]] or [""]
    current: Any = obj
    for part in above:
        current = current.get(part) if isinstance(current, dict) else None
    return (current, last) if isinstance(current, dict) and last in current else None


def read(text: str, path: str, form: str) -> Any:
    try:
        if form == "json":
            return json.loads(text)
        document, duplicates = yaml_document.load(text.encode(), _DEPTH)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"{path} is not valid {form}: {error}") from None
    if duplicates:
        raise ValueError(f"{path} has duplicate keys: {duplicates[0]}")
    return document


def serialize(document: Any, form: str) -> str:
    if form == "json":
        return json.dumps(document, ensure_ascii=False)
    return yaml_document.dump(document, sort_keys=False)
