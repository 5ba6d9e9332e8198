"""Reduces a failing history to fewer events and a simpler application that fail in the same way."""

import re
from collections.abc import Callable, Iterator
from dataclasses import replace

from tests.federations.simulated.generator.histories import History
from tests.federations.simulated.generator.shapes import Shape


def kind_of(error: Exception) -> str:
    """Return the first violation without its details, or else the type of the error."""
    if violation := re.search(r"WRONG: (.*)", str(error)):
        return " ".join(re.sub(r"\S*\d\S*|east|west|north", "", violation[1].partition(": ")[0]).split())
    return type(error).__name__


def shrink(history: History, fails: Callable[[History], bool]) -> History:
    """Return a history that no single removal or simplification leaves failing."""
    tried = set()
    while True:
        for candidate in _simpler(history):
            if candidate.lines and candidate.is_valid and str(candidate) not in tried:
                tried.add(str(candidate))
                if fails(candidate):
                    history = candidate
                    break
        else:
            return history


def _simpler(history: History) -> Iterator[History]:
    """Yield the large steps first, because each try takes seconds."""
    lines, fields = list(history.lines), history.shape.changed_fields()
    for size in dict.fromkeys((len(lines) // 2, 2, 1)):
        for at in range(0, len(lines), size) if size else ():
            yield replace(history, lines=lines[:at] + lines[at + size :])
    names = list(fields)
    for size in dict.fromkeys((len(names), len(names) // 2, len(names) // 4, 1)):
        for at in range(0, len(names), size) if size else ():
            yield replace(history, shape=Shape(**{name: fields[name] for name in names[:at] + names[at + size :]}))
