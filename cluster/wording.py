"""Helpers for messages."""

import re
from collections.abc import Sequence

_CONTROLS = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


def pluralize(number: int, noun: str) -> str:
    """Format a count with its noun: `1 cluster`, `2 clusters`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def are(number: int) -> str:
    """Return `is` for one and `are` otherwise."""
    return "is" if number == 1 else "are"


def printable(text: str) -> str:
    """Replace line breaks and control characters, so that untrusted text cannot control a terminal."""
    return text if text.isprintable() else "".join(letter if letter.isprintable() else " " for letter in text)


def without_controls(text: str) -> str:
    """Like `printable`, for text that may have several lines and tabs."""
    return _CONTROLS.sub(" ", text)


def format_columns(rows: Sequence[Sequence[object]]) -> list[str]:
    """Format rows as aligned columns, and escape characters that could control a terminal."""
    shown = [["".join(c if c.isprintable() else f"\\x{ord(c):02x}" for c in str(cell)) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(*shown, strict=True)]
    return ["  ".join(map(str.ljust, row, widths)).rstrip() for row in shown]
