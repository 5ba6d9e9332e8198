"""Format values like Go's `%v`, for error messages that match upstream."""

from typing import Any


def format_go_value(value: Any) -> str:
    """`map[a:1 b:[x y] c:<nil>]`."""
    if isinstance(value, dict):
        return f"map[{' '.join(f'{key}:{format_go_value(inner)}' for key, inner in sorted(value.items()))}]"
    if isinstance(value, list):
        return f"[{' '.join(map(format_go_value, value))}]"
    if value is None or isinstance(value, bool):
        return {None: "<nil>", True: "true", False: "false"}[value]
    return str(value)
