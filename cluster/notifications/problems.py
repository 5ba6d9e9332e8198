"""A problem: something that a person should know about. Pure."""

from collections.abc import Collection, Iterable, Sequence
from enum import StrEnum
from typing import NamedTuple

import msgspec


class Severity(StrEnum):
    CRITICAL = "critical"
    WARNING = "warning"
    INFO = "info"


class Problem(msgspec.Struct, frozen=True):
    kind: str
    subject: str
    severity: Severity
    message: str
    command: str = ""
    """Solves or explains it."""
    delay: float = 0.0
    """Seconds that it must last to become an incident."""
    occurrence: str = ""
    """Tells apart problems with the same kind and subject, such as two failovers of one application."""

    @property
    def key(self) -> tuple[str, str, str]:
        return self.kind, self.subject, self.occurrence


class Findings(NamedTuple):
    problems: Sequence[Problem]
    is_complete: bool = True
    """If not, a problem that is missing may still exist."""


def most_urgent_first(problems: Iterable[Problem]) -> list[Problem]:
    return sorted(problems, key=lambda problem: list(Severity).index(problem.severity))


def exit_code(severities: Collection[str]) -> int:
    """Return the code of `provision status --all`: 1 if something is broken, and 5 if something needs attention."""
    return 1 if Severity.CRITICAL in severities else 5 if Severity.WARNING in severities else 0
