"""Finds the problems of each host's services, disks and clock, in its report. Pure."""

import math
import statistics
from collections.abc import Iterator

from cluster.api.resources import LEASES, NODE_LEASE_NAMESPACE, NODES
from cluster.controller_manager.problems.hosts import planned
from cluster.controller_manager.problems.hosts.commands import REPAIRS, provision
from cluster.controller_manager.problems.hosts.nodes import is_down
from cluster.controller_manager.problems.hosts.reports import read_reports
from cluster.controller_manager.problems.hosts.silence import heartbeat_of, is_silent
from cluster.controller_manager.problems.observed import Check, Observed
from cluster.host_reports.records import DiskState, MemberState, UnitFault, UnitState
from cluster.machinery.objects import labels_of, name_of
from cluster.pki import vouching
from cluster.problems import Problem, Ref, Severity
from cluster.wording import printable

SCHEDULER = Ref("Component", name="kube-scheduler")
MAX_SKEW = 60.0  # seconds
NOT_RESPONDING = "NotResponding"
_TASK_SECONDS = 7200.0
"""Each task runs again within this time, so a single failure is not sent."""
_ON_THE_WAY_TO_PODS = ("kube-proxy", "cluster-dns", "ingress-haproxy")
"""Without these, requests fail although the Pods are ready."""
_UNIT_STATES = {
    UnitState.STOPPED.value: "does not run",
    UnitState.RESTARTING.value: "keeps restarting",
    UnitState.FAILING.value: "cannot do its work",
    UnitState.TASK_FAILED.value: "failed in its last run",
    NOT_RESPONDING: "does not respond",
}


def host(name: str) -> Ref:
    """Not every host has a Node, and the problems of a Node explain those of its Pods."""
    return Ref("Host", name=name)


def outage_of(observed: Observed, name: str) -> Ref | None:
    """Return the object whose problem says that the whole host is down, if it is."""
    if is_silent(observed, name):
        return Ref("Node", name=name)
    is_lost = observed.shared(read_reports).member_states.get(name) is MemberState.SILENT
    return host(name) if is_lost and not observed.get(NODES, name) else None


def service_problem(observed: Observed, name: str, unit: str, cause: str, detail: str = "") -> Problem:
    is_task = cause == UnitState.TASK_FAILED
    log = f"`journalctl -u {unit}` on the host has its log."
    caused_by = outage_of(observed, name)
    if unit in ("containerd", "kube-proxy") and is_down(observed, name):
        caused_by = Ref("Node", name=name)
    problem = Problem(
        "HostServiceDown",
        printable(f"{unit} on {name} {_UNIT_STATES[cause]}{detail and f': {detail}'}."),
        provision(observed, "status" if is_task else "cluster"),
        severity=Severity.CRITICAL if unit in _ON_THE_WAY_TO_PODS else Severity.WARNING,
        occurrence=unit,
        about=host(name),
        cause=cause,
        caused_by=caused_by or (SCHEDULER if unit == SCHEDULER.name else None),
        remedy=printable(f"{log} Its timer tries again." if is_task else f"{REPAIRS} {log}"),
        grace=45 if cause == UnitState.RESTARTING else 15,
        delay=_TASK_SECONDS if is_task else 60,
    )
    return planned.unless_changing(observed, problem)


def _find(observed: Observed) -> Iterator[Problem]:
    for name, report in observed.shared(read_reports).hosts.items():
        if not outage_of(observed, name):  # otherwise the report shows how the host has shut down
            yield from _services(observed, name, report.units)
        for point, state in report.disks.items():
            if state is not DiskState.READ_ONLY:
                yield _short_disk(observed, name, point, state)
    yield from _wrong_clocks(observed)
    yield from _unchecked(observed)


def _services(observed: Observed, name: str, units: dict[str, UnitFault]) -> Iterator[Problem]:
    """The check of etcd reports a member that is down. Its guard and its timers stop with it."""
    is_checked = name in observed.shared(read_reports).member_states
    for unit, fault in units.items():
        if not ("etcd" in units and unit.startswith("etcd") and (is_checked or unit != "etcd")):
            yield service_problem(observed, name, unit, fault.state.value, fault.detail)


def _short_disk(observed: Observed, name: str, point: str, state: DiskState) -> Problem:
    node = observed.get(NODES, name) or {}
    conditions = (node.get("status") or {}).get("conditions") or ()
    has_pressure = any(each["type"] == "DiskPressure" and each["status"] == "True" for each in conditions)
    what = "space" if state is DiskState.OUT_OF_SPACE else "inodes"
    return Problem(
        "NodeFilesystemAlmostOutOfSpace",
        printable(f"The disk at {point} on {name} has less than 5 % of its {what} left."),
        provision(observed, "status"),
        occurrence=point,
        about=host(name),
        cause=state.value,
        caused_by=Ref("Node", name=name) if has_pressure else outage_of(observed, name),
        remedy="Enlarge the disk, or remove files. Do not remove those of etcd or of a claim.",
        delay=120,
    )


def _wrong_clocks(observed: Observed) -> Iterator[Problem]:
    """Compare each clock with the median, because the leader's own may be the wrong one."""
    leases = [lease for lease in observed.all(LEASES, NODE_LEASE_NAMESPACE) if observed.get(NODES, name_of(lease))]
    offsets = {name_of(each): ahead for each in leases if (ahead := heartbeat_of(observed, each).ahead) is not None}
    usual = statistics.median([*offsets.values(), *[0.0] * (1 - len(offsets) % 2)])
    for name, ahead in offsets.items():
        if abs(ahead - usual) > MAX_SKEW:
            yield Problem(
                "NodeClockSkewDetected",
                f"The clock of {name} is over a minute {'ahead of' if ahead > usual else 'behind'} the other nodes'.",
                provision(observed, "status"),
                about=host(name),
                cause="ClockAhead" if ahead > usual else "ClockBehind",
                caused_by=outage_of(observed, name),
                remedy="Check the time synchronization with `timedatectl` on the host. Certificates depend on it.",
                grace=30,
                delay=120,
            )


def _unchecked(observed: Observed) -> Iterator[Problem]:
    """A host of the previous release sends no report. Nodes that another tool has joined never do."""
    reports = observed.shared(read_reports)
    nodes = {name_of(node) for node in observed.all(NODES) if vouching.LABEL in labels_of(node)}
    for name in sorted({*nodes, *reports.member_states, *reports.hosts}):
        report = reports.hosts.get(name)
        if (report is None or report.error) and not outage_of(observed, name):
            why = report.error if report else "it has sent no report"
            yield Problem(
                "HostNotChecked",
                printable(f"The services, disks and certificates of {name} are not checked: {why}."),
                provision(observed, "status"),
                severity=Severity.WARNING if report else Severity.INFO,
                about=host(name),
                cause="CheckFailed" if report else "NoReport",
                remedy="The command checks it over SSH." + ("" if report else " It reports once it is upgraded."),
                grace=60,
                delay=300 if report else math.inf,
            )


CHECK = Check("hosts", planned.KINDS, _find)
