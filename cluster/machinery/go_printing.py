"""Format values like Go's `%v`, for error messages that match upstream."""

from typing import Any


def as_go_prints(value: Any) -> str:
    """`map[a:1 b:[x y] c:<nil>]`."""
    if isinstance(value, dict):
        return f"map[{' '.join(f'{key}:{as_go_prints(inner)}' for key, inner in sorted(value.items()))}]"
    if isinstance(value, list):
        return f"[{' '.join(map(as_go_prints, value))}]"
    if value is None or isinstance(value, bool):
        return {None: "<nil>", True: "true", False: "false"}[value]
    return str(value)
