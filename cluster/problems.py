"""A problem: something that a person should know about. Pure."""

from collections.abc import Collection, Iterable, Sequence
from enum import StrEnum
from typing import NamedTuple

import msgspec


class Severity(StrEnum):
    CRITICAL = "critical"
    WARNING = "warning"
    INFO = "info"


class Problem(msgspec.Struct, frozen=True, omit_defaults=True):
    """Notifications and statuses show these. Placements and DataOperations store the first four fields."""

    reason: str
    """One word in CamelCase, which programs can rely on. Another release may have written one that is unknown here."""
    message: str
    command: str = ""
    """Solves or explains it."""
    until: str = ""
    """When it ends by itself, in RFC 3339."""
    subject: str = ""
    """The host, cluster or object that has it. Empty if the problem is stored in that object, or concerns all."""
    severity: Severity = Severity.WARNING
    delay: float = 0.0
    """Seconds that it must last to become an incident."""
    occurrence: str = ""
    """Tells apart problems with the same reason and subject, such as two failovers of one application."""
    is_explained: bool = False
    """Another problem has caused it, and says what to do. Statuses show it, but it opens no incident."""

    @property
    def key(self) -> tuple[str, str, str]:
        return self.reason, self.subject, self.occurrence


def reported_fields(problem: Problem) -> dict[str, str]:
    """Return the problem as webhooks and `federate status --json` report it, which call its reason `kind`."""
    return {
        "kind": problem.reason,
        "subject": problem.subject,
        "severity": problem.severity.value,
        "message": problem.message,
        "command": problem.command,
    }


class Findings(NamedTuple):
    problems: Sequence[Problem]
    is_complete: bool = True
    """If not, a problem that is missing may still exist."""
    checked_reasons: Collection[str] = ()
    """The reasons for which the list is complete in any case."""


def most_urgent_first(problems: Iterable[Problem]) -> list[Problem]:
    return sorted(problems, key=lambda problem: list(Severity).index(problem.severity))


def exit_code(severities: Collection[str]) -> int:
    """Return the code of `provision status --all`: 1 if something is broken, and 5 if something needs attention."""
    return 1 if Severity.CRITICAL in severities else 5 if Severity.WARNING in severities else 0
