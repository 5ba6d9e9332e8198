"""
Inventory validation errors and their locations. They are collected so that all errors in a file are shown together.
"""

import difflib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

Path = tuple[str | int, ...]
"""Keys and list indexes from the document root to a value."""
Problems = Iterator[tuple[Path, str]]
"""What a validation yields: the path and the message of each error."""


@dataclass(frozen=True, slots=True)
class FieldError:
    """One validation error. Line and column start at 1; 0 means unknown."""

    path: Path
    message: str
    line: int = 0
    column: int = 0

    def __str__(self) -> str:
        location = f"{self.line}:{self.column}: " if self.line else ""
        field = dotted(self.path)
        return f"{location}{field}: {self.message}" if field else f"{location}{self.message}"


class InvalidInventoryError(Exception):
    """
    An invalid inventory, with all of its validation errors.

    `source` is the file name, or "command line".
    """

    def __init__(self, source: str, errors: Iterable[FieldError]) -> None:
        self.source = source
        self.faults = tuple(errors)
        super().__init__(source, self.faults)

    def __str__(self) -> str:
        lines = [f"{self.source}:{error}" if error.line else f"{self.source}: {error}" for error in self.faults]
        return "\n".join(lines)


def field_errors(problems: Problems) -> list[FieldError]:
    return [FieldError(path, message) for path, message in problems]


def dotted(path: Path) -> str:
    """Format a path, e.g. `hosts[2].ssh.port`."""
    text = ""
    for part in path:
        text += f"[{part}]" if isinstance(part, int) else f".{part}" if text else part
    return text


def not_allowed(value: str, pattern: str, pattern_help: str = "") -> str:
    """Return the message for a value that does not match `pattern`, preferring the readable hint in `pattern_help`."""
    return f'"{value}" is not allowed; {f"expected {pattern_help}" if pattern_help else f"it must match {pattern}"}'


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Return a suggestion such as `; did you mean "hosts"?`, or "" if no known name is similar."""
    near = difflib.get_close_matches(word.lower(), list(known), n=1, cutoff=0.6)
    return f'; did you mean "{near[0]}"?' if near else ""
