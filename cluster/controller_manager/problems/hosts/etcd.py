"""
Finds the problems of etcd's members and snapshots. Pure.

Without a quorum, and after an alarm, etcd accepts no writes. No controller manager leads then, and the list is unknown.
"""

from collections.abc import Iterator, Sequence

from cluster.controller_manager.problems.hosts import planned
from cluster.controller_manager.problems.hosts.commands import REPAIRS, provision
from cluster.controller_manager.problems.hosts.machines import host, outage_of
from cluster.controller_manager.problems.hosts.reports import read_reports
from cluster.controller_manager.problems.observed import Check, Observed
from cluster.host_reports.records import Copies, MemberState
from cluster.problems import Problem, Ref, Severity
from cluster.wording import printable

ETCD = Ref("Component", name="etcd")
_STATES = {
    MemberState.STOPPED: ("does not run", "cluster", f"{REPAIRS} If the member has lost its data, it says what to do."),
    MemberState.SILENT: ("does not respond", "status", "Check the host's power and network."),
    MemberState.NO_LEADER: ("has no leader", "etcd status", "Check that it reaches the other members' peer ports."),
}
"""For each state: its description, the command of `provision`, and the remedy."""


def _find(observed: Observed) -> Iterator[Problem]:
    reports = observed.shared(read_reports)
    for name, state in reports.member_states.items():
        if state is not MemberState.HEALTHY:
            yield planned.unless_changing(observed, _member_problem(observed, name, state))
    if full := [name for name, report in reports.healthy_members().items() if report.is_almost_full]:
        yield Problem(
            "etcdDatabaseQuotaLowSpace",
            printable(f"etcd's database on {', '.join(full)} is over 90 % full. When it is full, all writes fail."),
            provision(observed, "etcd status"),
            severity=Severity.CRITICAL,
            about=Ref("Component", name="etcd-database"),
            cause="QuotaAlmostUsed",
            remedy="Delete objects that you do not need, or raise `etcd.quota_bytes` in the inventory.",
            delay=60,
        )
    current = reports.healthy_members().values()
    if _is_overdue(observed, snapshots := [report.snapshots for report in current if report.snapshots]):
        yield Problem(
            "etcdSnapshotOld" if any(each.newest for each in snapshots) else "etcdSnapshotMissing",
            "No member has taken a snapshot of etcd for three intervals.",
            provision(observed, "status"),
            about=ETCD,
            cause="NoRecentSnapshot",
            remedy="`journalctl -u etcd-snapshot` on etcd's hosts has the log. Check their free space.",
            grace=_interval(snapshots),
        )
    if _is_overdue(observed, uploads := [report.offsite for report in current if report.offsite]):
        yield _offsite_problem(observed, uploads)


def _member_problem(observed: Observed, name: str, state: MemberState) -> Problem:
    what, verb, remedy = _STATES[state]
    outage = outage_of(observed, name)
    is_whole_host = outage == host(name)
    return Problem(
        "etcdNoLeader" if state is MemberState.NO_LEADER else "etcdMembersDown",
        printable(f"The etcd member on {name} {what}, so etcd tolerates one failure less."),
        provision(observed, verb),
        severity=Severity.CRITICAL if state is MemberState.NO_LEADER else Severity.WARNING,
        about=host(name),
        cause=state.value,
        caused_by=None if is_whole_host else outage,
        remedy=remedy,
        grace=15,
        delay=60,
        can_explain=is_whole_host,
    )


def _is_overdue(observed: Observed, copies: Sequence[Copies]) -> bool:
    if not copies:
        return False
    last = max(each.newest for each in copies) or min(each.since for each in copies)
    return observed.now.timestamp() - last > max(each.max_age for each in copies)


def _interval(copies: Sequence[Copies]) -> float:
    """Return how long the members need for their next snapshot, as after a power cut."""
    return max(each.max_age for each in copies) / 3 + 120


def _offsite_problem(observed: Observed, uploads: Sequence[Copies]) -> Problem:
    exists, error = any(each.newest for each in uploads), max(each.error for each in uploads)
    state = "The off-site copy of etcd is over three intervals old" if exists else "etcd has no off-site copy"
    return Problem(
        "etcdOffsiteCopyOld" if exists else "etcdOffsiteCopyMissing",
        f"{state}, because {'its uploads fail' if error else 'no snapshot was uploaded'}.",
        provision(observed, "etcd snapshot", "--offsite"),
        severity=Severity.CRITICAL,
        about=Ref("Component", name="etcd-offsite"),
        cause="UploadFailed" if error else "NoRecentSnapshot",
        remedy="The command takes a snapshot and uploads it, or says why that fails.",
        grace=60 if error else _interval(uploads),
    )


CHECK = Check("etcd", planned.KINDS, _find)
