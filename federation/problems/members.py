"""The problems of member clusters, and the critical ones that they report themselves. Pure."""

import math
from collections.abc import Collection, Iterator, Sequence

from cluster.acme.conditions import condition_in
from cluster.machinery.objects import Object, name_of
from cluster.problems import Problem, Ref, Severity
from cluster.wording import pluralize
from federation.membership.cluster_status import credential_problem
from federation.membership.health import LEAVING, PENDING, READY, SUSPECT, UNREACHABLE
from federation.membership.isolation.holds import failover_holds
from federation.membership.ownership.mark import HOLD_CONDITION
from federation.membership.reported_problems import MAX_URGENT, Report, Reported, lacks_list, report_in
from federation.membership.versions import upgrade_problem
from federation.problems.wording import MINUTE, sentence

LOST_SECONDS = 30.0
"""A member that stalls for less, for example while its API server restarts, pages no one. It delays no failover."""


def member_ref(name: str) -> Ref:
    return Ref("Cluster", name=name)


def phase_of(cluster: Object) -> str:
    return str((cluster.get("status") or {}).get("phase") or PENDING)


def current_report(cluster: Object) -> Report:
    """Return what the member reports, or nothing if the federation has lost contact or the member has no list."""
    is_read = phase_of(cluster) in (READY, SUSPECT) and not credential_problem(cluster) and not lacks_list(cluster)
    return report_in(cluster) if is_read else Report()


def of_members(clusters: Sequence[Object]) -> Iterator[Problem]:
    for cluster in clusters:
        yield from _of_member(cluster)
    for hold in failover_holds(clusters):
        yield Problem(
            "FailoverBlocked",
            f"The failover of member cluster {hold.subject} is held: {hold.message}.",
            hold.command,
            subject=hold.subject,
            about=member_ref(hold.subject),
            cause=hold.reason,
            remedy="If the member is really lost, the command releases its failover.",
            severity=Severity.CRITICAL,
            delay=MINUTE,
            occurrence=hold.reason,
        )


def _of_member(cluster: Object) -> Iterator[Problem]:
    name, phase = name_of(cluster), phase_of(cluster)
    ready, inspection = condition_in(cluster, "Ready"), _inspection(cluster)

    def problem(reason: str, text: str, command: str, severity: Severity, delay: float, remedy: str = "") -> Problem:
        about = member_ref(name)
        return Problem(
            reason, sentence(text), command, subject=name, about=about, severity=severity, delay=delay, remedy=remedy
        )

    if (login := credential_problem(cluster)) is not None:
        yield problem(login.reason, login.message, login.command, Severity.CRITICAL, MINUTE)
    elif phase == UNREACHABLE:
        text = f"Member cluster {name} is Unreachable: {ready.get('message') or 'it does not respond'}"
        remedy = (
            "Check its power, network and control plane. It is used again when it responds. Its claims may have "
            f"writes that no other cluster has, so run `federate leave {name} --force` only if its disks are lost too."
        )
        yield problem("MemberLost", text, inspection, Severity.CRITICAL, LOST_SECONDS, remedy)
    elif phase != READY:
        text, delay = f"Member cluster {name} is {phase}", (30 if phase in (PENDING, LEAVING) else 5) * MINUTE
        yield problem("MemberNotReady", text, f"kubectl describe cluster {name}", Severity.WARNING, delay)
    if (old := upgrade_problem(cluster)) is not None:
        yield problem(old.reason, old.message, old.command, Severity.WARNING, 30 * MINUTE)
    if held := condition_in(cluster, HOLD_CONDITION):
        text, remedy = held.get("message") or "writes are held", "See docs/federation/recovery.md."
        yield problem("WritesHeld", text, "", Severity.CRITICAL, MINUTE, remedy)


def _inspection(cluster: Object) -> str:
    """Return the command that explains a member's state."""
    name = name_of(cluster)
    is_upstream = (cluster.get("status") or {}).get("upstream")
    return f"kubectl describe cluster {name}" if is_upstream else f"provision status {name}"


def of_reports(clusters: Sequence[Object], covered: Collection[Ref]) -> Iterator[Problem]:
    """
    Yield the critical problems of the members, except those of the `covered` objects, which have one here.

    A member's namespaces may belong to other users than the federation's, so only administrators see these. The text
    comes from the member, so the reason and the command do not.
    """
    for cluster in clusters:
        name, report = name_of(cluster), current_report(cluster)
        urgent = [each for each in report.items if each.is_urgent][:MAX_URGENT]
        yield from (_forwarded(name, each) for each in urgent if each.about not in covered)
        if report.omitted:
            message = f"It has {pluralize(report.omitted, 'more critical problem')}."
            yield _forwarded(name, Reported("TooManyProblems", message, is_due=True))
        if report.unknown:
            yield Problem(
                "MemberProblemsUnknown",
                f"Member cluster {name} may have problems that it does not report. {report.unknown}",
                _inspection(cluster),
                subject=name,
                about=member_ref(name),
                remedy="Check its controller manager and its clocks.",
                severity=Severity.CRITICAL,
                grace=1.5 * MINUTE,
                delay=3 * MINUTE,
            )


def _forwarded(member: str, reported: Reported) -> Problem:
    return Problem(
        "MemberProblem",
        f"Member cluster {member} reports {reported.reason}: {reported.message}",
        f"provision status {member}",
        subject=member,
        about=member_ref(member),
        cause=reported.reason,
        severity=Severity.CRITICAL,
        delay=0.0 if reported.is_due else math.inf,
        occurrence=reported.id,
    )
