"""The problems of a control plane's hosts or local services, each with the command that solves it. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from cluster.problems import Problem, Severity


class HostReason(StrEnum):
    QUORUM_LOST = "QuorumLost"
    STORES_DIFFER = "StoresDiffer"
    HOST_DOWN = "HostDown"
    HOST_UNHEALTHY = "HostUnhealthy"
    SERVICE_STOPPED = "ServiceStopped"
    UPKEEP = "HostUpkeep"
    """Everything works, but a person should act, for example because the off-site copy is old."""


@dataclass(frozen=True, slots=True)
class ControlPlaneState:
    problems: Sequence[Problem]
    """The most urgent first."""
    services: Mapping[str, int | None] = field(default_factory=dict)
    """The process ID of each local service."""
    hosts: Sequence[Mapping[str, Any]] = ()
    """The name, the address and the faults of each dedicated host."""

    @property
    def addresses(self) -> dict[str, str]:
        return {host["name"]: host["address"] for host in self.hosts}


def _problem(reason: HostReason, subject: str, message: str, command: str) -> Problem:
    """`subject` is a host or a local service, or empty for all. `message` includes what a person must do first."""
    severity = Severity.WARNING if reason is HostReason.UPKEEP else Severity.CRITICAL
    return Problem(reason.value, message, command, subject=subject, severity=severity)


def state_of_services(federation: str, pids: Mapping[str, int | None]) -> ControlPlaneState:
    problems = [
        _problem(HostReason.SERVICE_STOPPED, name, f"{name} is not running.", f"federate init {federation}")
        for name, pid in pids.items()
        if not pid
    ]
    return ControlPlaneState(problems, services=pids)


def state_of_hosts(status: Mapping[str, Any]) -> ControlPlaneState:
    """`status` is the output of `provision federation status --json`."""
    hosts = [{"name": host["name"], "address": host["address"], "faults": _faults(host)} for host in status["hosts"]]
    order = [reason.value for reason in HostReason]
    return ControlPlaneState(sorted(_problems(status), key=lambda problem: order.index(problem.reason)), hosts=hosts)


def _problems(status: Mapping[str, Any]) -> Iterator[Problem]:
    advice, used = status["advice"], set()
    if take_over := status["take_over"]:
        yield _problem(HostReason.QUORUM_LOST, "", _sentences(take_over), take_over["command"])
    for host in status["hosts"]:
        if faults := _faults(host):
            reason = HostReason.HOST_DOWN if host["reachable"] else HostReason.HOST_UNHEALTHY
            own = (entry for entry in advice if host["name"] in entry["hosts"])
            general = (entry for entry in advice if not entry["hosts"])
            entry: Mapping[str, str] = next(iter([*own, *general]), {})
            command = entry.get("command") or f"provision status --federation {status['name']}"
            message = f"Host {host['name']}: {'; '.join(faults)}. {entry.get('manual_step', '')}".rstrip()
            used.add(command)
            yield _problem(
                HostReason.STORES_DIFFER if host["has_outdated_store"] else reason, host["name"], message, command
            )
    for entry in advice:
        if entry["command"] not in used:
            reason = HostReason.UPKEEP if status["healthy"] or used else HostReason.HOST_UNHEALTHY
            yield _problem(reason, "", _sentences(entry), entry["command"])


def _sentences(advice: Mapping[str, str]) -> str:
    return f"{advice['reason']} {advice['manual_step']}".rstrip()


def _faults(host: Mapping[str, Any]) -> list[str]:
    if host["reachable"]:
        return [host["reachable"]]
    if host["has_outdated_store"]:
        return ["it has a store that a restore has replaced"]
    if host["hold"] or host["is_excluded"]:
        return [f"not serving: {host['hold'] or 'it has not rejoined since a restore'}"]
    faults = [f"{unit} is not running" for unit in host["idle_units"]]
    faults += ["etcd is not healthy"] if host["etcd"] == "unhealthy" else []
    return faults + ([f"API server: {host['apiserver']}"] if host["apiserver"] not in ("", "ready") else [])
