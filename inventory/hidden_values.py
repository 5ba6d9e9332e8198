"""Hide the secrets in an inventory before it is printed, and put them back when that output is applied. Pure."""

import re
from collections.abc import Callable, Mapping
from typing import Any

from inventory import fields
from inventory.errors import FieldError, Path
from inventory.field import Field

HIDDEN = "HIDDEN-BY-HANSE"
_LOGIN_OR_QUERY_SECRET = re.compile(r"(?<=://)[^/]*(?=@)|(?:(?<=[?&]p=)|(?<=token=)|(?<=password=)|(?<=key=))[^&]+")

Visit = Callable[[Path, Path, str, str], str]
"""Gets a value's path, the same with names for list positions, the value and its hidden form. Returns its new value."""


def without_secrets(document: Mapping[str, Any]) -> Any:
    return _visited(document, lambda _path, _names, _value, hidden: hidden)


def with_secrets(document: Mapping[str, Any], stored: Mapping[str, Any]) -> tuple[Any, list[FieldError]]:
    """Return the document with each hidden value taken from the stored inventory, and errors for those it lacks."""
    known: dict[tuple[Path, str], list[str]] = {}
    errors: list[FieldError] = []

    def remember(_path: Path, names: Path, value: str, hidden: str) -> str:
        known.setdefault((names, hidden), []).append(value)
        return value

    def restore(path: Path, names: Path, value: str, _hidden: str) -> str:
        if HIDDEN not in value:
            return value
        if candidates := known.get((names, value)):
            return candidates.pop(0)
        why = "this cluster has no such hidden value; specify it, or print the inventory with --show-secrets"
        errors.append(FieldError(path, why))
        return value

    _visited(stored, remember)
    return _visited(document, restore), errors


def _visited(document: Mapping[str, Any], visit: Visit) -> Any:
    def walk(value: Any, field: Field, path: Path, names: Path) -> Any:
        if isinstance(value, list):
            return [walk(item, field, (*path, n), (*names, _name_of(item))) for n, item in enumerate(value)]
        if isinstance(value, dict):
            return {key: walk(item, _child(field, key), (*path, key), (*names, key)) for key, item in value.items()}
        part = (_child(field, field.shorthand) if field.shorthand else field).hidden
        if not isinstance(value, str) or not value or not part:
            return value
        return visit(path, names, value, HIDDEN if part == "value" else _LOGIN_OR_QUERY_SECRET.sub(HIDDEN, value))

    return walk(dict(document), Field(kind="section", section=fields.CLUSTER, description=""), (), ())


def _child(field: Field, key: str) -> Field:
    if field.kind == "map":
        return Field(kind="section", section=field.section, description="")
    return (field.section or {}).get(key) or Field(kind="string", hidden=field.hidden, description="")


def _name_of(item: Any) -> str:
    return str(item.get("name") or item.get("path")) if isinstance(item, dict) else ""
