"""What was observed on the hosts and in the API, and the outcome of checking it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, NamedTuple


class Status(StrEnum):
    PASS = "pass"  # noqa: S105 - not a password
    FAIL = "fail"
    NOT_APPLICABLE = "n/a"


class Outcome(NamedTuple):
    status: Status
    detail: str


def outcome(passed: bool, detail: str) -> Outcome:
    return Outcome(Status.PASS if passed else Status.FAIL, detail)


class FileStatus(NamedTuple):
    mode: int
    owner: str
    """USER:GROUP."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Service:
    """A running service; see `collect_host`."""

    flags: Mapping[str, str]
    unit_files: Sequence[str] = ()
    contents: Mapping[str, str] = field(default_factory=dict)
    """Flag -> content of the file that it names."""
    hashes: Mapping[str, str] = field(default_factory=dict)
    """Flag -> hash of the file that it names."""
    providers: Sequence[str] = ()
    """The encryption providers, in order."""
    ciphers: Mapping[str, str] = field(default_factory=dict)
    """The `strong` and the `weak` cipher that it accepted, or the `error` that prevented the test."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Logins:
    """The ways in which people could log in, as seen in the API."""

    bound_users: Sequence[str] = ()
    """Users and groups with a role binding, except those of the cluster's own services."""
    token_secrets: Sequence[str] = ()
    """ServiceAccount tokens that do not expire."""
    bootstrap_tokens: Sequence[str] = ()
    """Bootstrap tokens that can authenticate and do not expire."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Host:
    name: str
    expected: frozenset[str]
    """The services that the host should run."""
    services: Mapping[str, Service]
    files: Mapping[str, FileStatus]
    logins: Logins


def parse_host(name: str, expected: frozenset[str], collected: Mapping[str, Any], logins: Logins) -> Host:
    """Convert the output of `collect_host`."""
    return Host(
        name=name,
        expected=expected,
        services={unit: Service(**fields) for unit, fields in collected["services"].items()},
        files={path: FileStatus(**fields) for path, fields in collected["files"].items()},
        logins=logins,
    )
