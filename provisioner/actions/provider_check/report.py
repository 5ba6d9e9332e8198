"""The results of `provision verify --provider`, and the report that is safe to share. Pure."""

import ipaddress
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, NamedTuple

from provisioner.diagnosis.redact import MARK, redacted

_SECRET_VARIABLE = re.compile(r"TOKEN|SECRET|PASSWORD|KEY", re.IGNORECASE)
_ACCOUNT = re.compile(r"\barn:[\w-]+:(?:iam|sts):[^\s,;]+|(?<![\w-])\d{12}(?![\w-])")
_ADDRESS = re.compile(r"\b\d{1,3}(?:\.\d{1,3}){3}\b")


class Status(StrEnum):
    PASSED = "passed"
    FAILED = "failed"
    SKIPPED = "skipped"


class Result(NamedTuple):
    name: str
    status: Status
    detail: str


@dataclass(slots=True)
class Results:
    show: Callable[[str], None]
    checks: list[Result] = field(default_factory=list)

    def add(self, name: str, status: Status, detail: str) -> None:
        self.checks.append(Result(name, status, detail))
        self.show(f"{status.upper():<7}  {name}: {detail}")

    def count(self, status: Status) -> int:
        return sum(check.status is status for check in self.checks)


def shareable_report(facts: Mapping[str, str], results: Results, environment: Mapping[str, str]) -> dict[str, Any]:
    """Return the report without credentials, account identities and public IPv4 addresses."""
    secrets = [value for name, value in environment.items() if _SECRET_VARIABLE.search(name)]

    def shareable(text: str) -> str:
        return _ADDRESS.sub(_unless_public, _ACCOUNT.sub(MARK, redacted(text, secrets)))

    return {
        **{name: shareable(value) for name, value in facts.items()},
        "passed": not results.count(Status.FAILED),
        "checks": [check._asdict() | {"detail": shareable(check.detail)} for check in results.checks],
    }


def _unless_public(match: re.Match[str]) -> str:
    try:
        return MARK if ipaddress.ip_address(match[0]).is_global else match[0]
    except ValueError:
        return match[0]
