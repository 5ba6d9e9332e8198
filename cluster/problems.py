"""A problem: something that a person should know about. Pure."""

from collections.abc import Collection, Iterable, Sequence
from enum import StrEnum
from typing import NamedTuple

import msgspec


class Severity(StrEnum):
    CRITICAL = "critical"
    WARNING = "warning"
    INFO = "info"


class Ref(msgspec.Struct, frozen=True, omit_defaults=True):
    """Names an object, or a part of the cluster such as an etcd member."""

    kind: str
    namespace: str = ""
    name: str = ""

    def __str__(self) -> str:
        prefix = f"{self.namespace}/" if self.namespace and self.kind != "Namespace" else ""
        return f"{self.kind} {prefix}{self.name}".rstrip()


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
    """The host, cluster or object that has it; by default `about`. Empty if it is stored there, or concerns all."""
    severity: Severity = Severity.WARNING
    delay: float = 0.0
    """Seconds that it must last to become an incident; infinite if it is only shown."""
    occurrence: str = ""
    """Tells apart problems with the same reason and subject, such as two failovers of one application."""
    is_explained: bool = False
    """Another problem has caused it, and says what to do. Statuses show it, but it opens no incident."""
    about: Ref | None = None
    """The object that has it. Its namespace decides who may see the problem; without one, administrators do."""
    cause: str = ""
    """Why it exists, as one word in CamelCase. Unlike the reason, it may change while the problem lasts."""
    caused_by: Ref | None = None
    """If a problem of this object can explain others, it is sent in the place of this one."""
    remedy: str = ""
    """Sentences that say what to do, or what the command does."""
    since: str = ""
    """When it began, in RFC 3339. If a check does not know that, the reporter takes the time when it first saw it."""
    grace: float = 0.0
    """Seconds that it must last to be shown."""
    is_planned: bool = False
    """It belongs to work such as a drain or an upgrade, so it hides what it causes until its grace has ended."""
    can_explain: bool = False
    """It can stop other things although it is not critical by itself. A critical or a planned problem always can."""
    check: str = ""
    """The name of the check that has found it. The evaluator fills it in."""
    acknowledged: str = ""
    """The last day on which it needs no attention, as YYYY-MM-DD; empty if it needs attention now."""

    def __post_init__(self) -> None:
        if self.about and not self.subject:
            msgspec.structs.force_setattr(self, "subject", str(self.about))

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
        "cause": problem.cause,
        "remedy": problem.remedy,
    }


class Findings(NamedTuple):
    problems: Sequence[Problem]
    unchecked: Sequence[str] = ()
    """The checks that could not run. Their earlier problems may still exist."""


def most_urgent_first(problems: Iterable[Problem]) -> list[Problem]:
    return sorted(problems, key=lambda problem: list(Severity).index(problem.severity))


def exit_code(severities: Collection[str]) -> int:
    """Return the code of `provision status --all`: 1 if something is broken, and 5 if something needs attention."""
    return 1 if Severity.CRITICAL in severities else 5 if Severity.WARNING in severities else 0
