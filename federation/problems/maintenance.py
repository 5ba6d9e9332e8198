"""The problems of maintenance, and the delay of those that it is expected to cause. Pure."""

import datetime as dt
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from cluster.machinery.objects import Object, name_of
from cluster.machinery.timestamps import parse_time
from cluster.problems import Problem
from federation.membership.health import UNREACHABLE
from federation.membership.isolation.holds import outage_start
from federation.membership.turns import REMEDY, Phase, Turn, describe_turn, turn_of
from federation.problems.members import member_ref

STALLED_SECONDS = {Phase.LEAVING: 3600, Phase.GRANTED: 6 * 3600, Phase.RETURNING: 3600}
_OF_MEMBER = ("MemberLost", "MemberNotReady", "MemberProblemsUnknown")
_OF_OUTAGE = ("ApplicationDown", "FailoverBlocked", "FailoverWaits", "NodeMissing")
_OF_REDUNDANCY = ("FailoverWouldFail", "ObjectiveMissed")
_OF_STANDBY = ("ReplicaNotFresh", "DrillOverdue")
"""Their occurrence is the name of the standby."""
_SAME_MACHINE = dt.timedelta(minutes=2)
"""A host of the federation that fails within this time of a member's reboot is taken to share its machine."""


def of_maintenance(clusters: Sequence[Object], now: dt.datetime) -> Iterator[Problem]:
    for cluster in clusters:
        if (turn := turn_of(cluster)) is None or cluster["status"].get("phase") == UNREACHABLE:
            continue
        name, about = name_of(cluster), member_ref(name_of(cluster))
        message = f"The maintenance of {name} {describe_turn(turn)}."
        if turn.phase == Phase.FAILED:
            yield Problem("MaintenanceFailed", message, "federate status --details", subject=name, about=about)
        elif turn.is_active and turn.seconds_in_phase(now) > STALLED_SECONDS[turn.phase]:
            message += f" Since {turn.phase_time}, no other member can be maintained."
            has_remedy = turn.request.startswith(REMEDY) and turn.phase != Phase.RETURNING
            ending = f"kubectl delete clusterremedy {turn.request.removeprefix(REMEDY)}"
            command = ending if has_remedy else f"provision status {name}"
            yield Problem("MaintenanceStalled", message, command, subject=name, about=about)


def quiet_expected(
    problems: Iterable[Problem],
    clusters: Sequence[Object],
    silent_hosts: Mapping[str, dt.datetime],
    with_standby: Collection[str],
) -> list[Problem]:
    """
    Delay the problems that a planned reboot causes, so that only a reboot which takes too long wakes a person.

    A member that does not return causes one message, which also stands for the redundancy that is lost with it.

    Args:
        silent_hosts: Since when each of these hosts of the federation has not responded.
        with_standby: The applications that still have a reachable standby. A lost member does not explain their risks.
    """
    for cluster in clusters:
        if (turn := turn_of(cluster)) and turn.is_active:
            member = name_of(cluster)
            problems = [
                replace(each, delay=max(each.delay, turn.tolerated_seconds))
                if _is_expected(each, turn, member)
                else each
                for each in problems
            ]
            if turn.phase == Phase.GRANTED and (start := outage_start(cluster)):
                hosts = (name for name, since in silent_hosts.items() if abs(since - parse_time(start)) < _SAME_MACHINE)
                problems = _as_one(problems, member, min(hosts, default=""), {*turn.affected} - {*with_standby})
    return list(problems)


def _is_expected(problem: Problem, turn: Turn, member: str) -> bool:
    if problem.reason in (*_OF_REDUNDANCY, *_OF_STANDBY):
        return problem.subject in turn.affected
    if problem.reason == "HostDown":
        return turn.phase != Phase.LEAVING
    staying = [f"{each.namespace}/{each.schedule}" for each in turn.applications if not each.standby]
    is_interruption = problem.reason in (*_OF_MEMBER, *_OF_OUTAGE) and problem.subject in (member, *staying)
    return is_interruption and turn.phase == Phase.GRANTED


def _as_one(problems: list[Problem], member: str, host: str, without_standby: Collection[str]) -> list[Problem]:
    """Add advice to the problem of the lost member, and mark those that it explains. An outage is never among them."""
    if (lost := next((each for each in problems if each.key == ("MemberLost", member, "")), None)) is None:
        return problems

    def is_explained(problem: Problem) -> bool:
        return (
            problem.is_explained
            or problem.key == ("HostDown", host, "")
            or (problem.reason in _OF_REDUNDANCY and problem.subject in without_standby)
            or (problem.reason in _OF_STANDBY and problem.occurrence == member)
        )

    sentences = (
        lost.message,
        "It is being maintained. If it does not return, open the console of its host, and boot the previous kernel.",
        "No other member is maintained until then.",
        f"Host {host} of the federation does not respond either." if host else "",
        f"These applications have no standby: {', '.join(sorted(without_standby))}." if without_standby else "",
    )
    advised = replace(lost, message=" ".join(filter(None, sentences)), command=f"provision status {member}")
    return [advised if each is lost else replace(each, is_explained=is_explained(each)) for each in problems]
