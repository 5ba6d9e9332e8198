"""The risks of an application that only a person can judge, and the record of those that were acknowledged. Pure."""

import datetime as dt
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from cluster.machinery.objects import Object
from cluster.problems import Problem
from federation.api.records.reasons import Reason

ACKNOWLEDGED = "acknowledged-findings"
"""The ConfigMap in the federation's own namespace. It has the last day for each ID, or an empty string for no end."""
_ACKNOWLEDGE = " --acknowledge "
_MAX_KEY = 253


@dataclass(frozen=True, slots=True)
class Installation:
    """What the federation knows about itself."""

    name: str = ""
    zone: str = ""
    hosts: Mapping[str, Collection[str]] = field(default_factory=dict)
    """The addresses of each dedicated host."""
    is_local: bool = False
    """It runs on the machine of its operator."""


class Finding(NamedTuple):
    reason: Reason
    message: str
    id: str = ""
    """Empty if it is certain, and so cannot be acknowledged."""

    def as_problem(self, federation: str) -> Problem:
        command = " ".join(filter(None, ("federate status", federation))) + _ACKNOWLEDGE + self.id
        return Problem(self.reason, self.message, command if self.id else "")


def finding_id(kind: str, subject: str) -> str:
    """Return an ID that is a valid key of a ConfigMap, and needs no quotes in a shell."""
    return re.sub(r"[^\w.-]", "_", f"{kind}.{subject}", flags=re.ASCII)[:_MAX_KEY]


def id_in(command: str) -> str:
    """Return the ID that a problem's command acknowledges, if it has one."""
    return command.partition(_ACKNOWLEDGE)[2]


def acknowledged_in(config_map: Object | None, today: dt.date) -> dict[str, str]:
    """Return the acknowledgments that have not ended."""
    days = (config_map or {}).get("data") or {}
    return {finding: day for finding, day in days.items() if not day or day >= today.isoformat()}


def unacknowledged(findings: Iterable[Finding], acknowledged: Collection[str], federation: str) -> Iterator[Problem]:
    return (each.as_problem(federation) for each in findings if each.id not in acknowledged)
