"""Reads the JSON records of a maintenance window. Pure."""

from typing import TypeVar

import msgspec

from cluster.machinery.objects import Object

_Record = TypeVar("_Record")


def decode(text: str, kind: type[_Record]) -> _Record | None:
    """Return None for a missing or invalid record. Both mean that its writer has said nothing."""
    try:
        return msgspec.json.decode(text, type=kind)
    except msgspec.DecodeError:
        return None


def text_in(config_map: Object, key: str) -> str:
    return str((config_map.get("data") or {}).get(key, ""))
