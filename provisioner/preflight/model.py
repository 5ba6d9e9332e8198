"""The inputs and results of preflight checks. Pure."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import partial
from typing import Any

from cluster.maintenance.packages.updaters import Updater
from inventory.model import ClusterSpec, HostSpec
from provisioner.facts.host_facts import HostFacts


class Severity(StrEnum):
    """An error stops the run. A warning is only printed."""

    ERROR = "error"
    WARNING = "warning"


WARNING = Severity.WARNING


@dataclass(frozen=True, slots=True)
class Examined:
    """The output of `examine_host` for one host, and the results of other commands."""

    data: Mapping[str, Any] = field(default_factory=dict)
    round_trip: float = 0.0
    """Round-trip time of one command, in seconds."""
    updaters: tuple[Updater, ...] = ()
    """The other programs that install updates."""

    def __getitem__(self, name: str) -> Any:
        return self.data[name]

    def setting(self, name: str) -> int | None:
        """Return a numeric sysctl such as `kernel/pid_max`, or None if the kernel does not have it."""
        value = str(self.data["settings"].get(name) or "").split()
        return int(value[0]) if value and value[0].lstrip("-").isdigit() else None


@dataclass(frozen=True, slots=True)
class Subject:
    """One host that is being checked."""

    spec: ClusterSpec
    host: HostSpec
    facts: HostFacts
    examined: Examined = Examined()

    @property
    def is_installed(self) -> bool:
        """Whether the host is already part of the cluster, so that the files and services on it are expected."""
        return bool(self.facts.files_hash)


@dataclass(frozen=True, slots=True)
class Reach:
    """The result of probing one host from another."""

    source: str
    target: str
    closed: tuple[int, ...] = ()
    """TCP ports that could not be reached."""
    lost: bool = False
    """No ping was answered."""
    full_mtu: bool = True
    """A packet of the interface's MTU arrived without fragmentation."""
    seconds: float = 0.0
    """Round-trip time."""
    source_address: str = ""
    """The address from which the source's connections come."""


@dataclass(frozen=True, slots=True)
class Fleet:
    """All hosts that could be queried, and the results of their probes of each other."""

    spec: ClusterSpec
    subjects: tuple[Subject, ...]
    reach: tuple[Reach, ...] = ()


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem that a check found. `fix` replaces the check's general advice with specific advice."""

    why: str
    fix: str = ""
    host: str = ""
    """Checks of a single host leave this empty."""


HostTest = Callable[[Subject], Iterable[Finding | str]]
FleetTest = Callable[[Fleet], Iterable[Finding | str]]


@dataclass(frozen=True, slots=True)
class Check:
    """One preflight check."""

    id: str
    title: str
    fix: str
    severity: Severity
    test: FleetTest
    by_facts: bool = False
    """The check needs only facts, so it is part of every run."""
    offline: bool = False
    """The check needs only the inventory and the operator's machine."""


class FleetChecks(list[Check]):
    """Checks of all hosts together, in the order of their definition."""

    def register(
        self, check_id: str, title: str, fix: str, severity: Severity = Severity.ERROR, **needs: bool
    ) -> Callable[[FleetTest], None]:
        """Return a decorator that makes a function a check. `needs` is `by_facts` or `offline`."""
        return lambda test: self.append(Check(check_id, title, fix, severity, test, **needs))


class HostChecks(list[Check]):
    """Like `FleetChecks`, for functions that get one host at a time."""

    def register(
        self, check_id: str, title: str, fix: str, severity: Severity = Severity.ERROR, **needs: bool
    ) -> Callable[[HostTest], None]:
        return lambda test: self.append(Check(check_id, title, fix, severity, partial(_on_each_host, test), **needs))


def _on_each_host(test: HostTest, fleet: Fleet) -> Iterator[Finding]:
    for subject in fleet.subjects:
        for reported in test(subject):
            yield replace(as_finding(reported), host=subject.host.name)


def as_finding(reported: Finding | str) -> Finding:
    return Finding(reported) if isinstance(reported, str) else reported


@dataclass(frozen=True, slots=True)
class Result:
    """A finding of one check. `host` is empty if it concerns several hosts."""

    check: str
    severity: Severity
    host: str
    why: str
    fix: str

    def __str__(self) -> str:
        prefix = f"{self.host}: " if self.host else ""
        return f"{prefix}{self.why} [{self.check}]. {self.fix}"
