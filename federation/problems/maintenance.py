"""The problems of maintenance, and the delay of those that it is expected to cause. Pure."""

import datetime as dt
from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from cluster.machinery.objects import Object, name_of
from cluster.problems import Problem
from federation.membership.health import UNREACHABLE
from federation.membership.turns import REMEDY, Phase, Turn, describe_turn, turn_of

STALLED_SECONDS = {Phase.LEAVING: 3600, Phase.GRANTED: 6 * 3600, Phase.RETURNING: 3600}
_OF_MEMBER = ("MemberLost", "MemberNotReady")
_OF_OUTAGE = ("ApplicationDown", "FailoverBlocked", "FailoverWaits", "NodeMissing")
_OF_REDUNDANCY = ("HostDown", "FailoverWouldFail", "ReplicaNotFresh", "ObjectiveMissed")


def of_maintenance(clusters: Sequence[Object], now: dt.datetime) -> Iterator[Problem]:
    for cluster in clusters:
        if (turn := turn_of(cluster)) is None or cluster["status"].get("phase") == UNREACHABLE:
            continue
        name = name_of(cluster)
        message = f"The maintenance of {name} {describe_turn(turn)}."
        if turn.phase == Phase.FAILED:
            yield Problem("MaintenanceFailed", message, "federate status --details", subject=name)
        elif turn.is_active and turn.seconds_in_phase(now) > STALLED_SECONDS[turn.phase]:
            message += f" Since {turn.phase_time}, no other member can be maintained."
            has_remedy = turn.request.startswith(REMEDY) and turn.phase != Phase.RETURNING
            ending = f"kubectl delete clusterremedy {turn.request.removeprefix(REMEDY)}"
            command = ending if has_remedy else f"provision status {name}"
            yield Problem("MaintenanceStalled", message, command, subject=name)


def delay_expected(problems: Iterable[Problem], clusters: Sequence[Object]) -> list[Problem]:
    """Delay the problems that a planned reboot causes, so that only a reboot which takes too long wakes a person."""
    for cluster in clusters:
        if (turn := turn_of(cluster)) and turn.is_active:
            problems = [_during(turn, name_of(cluster), problem) for problem in problems]
    return list(problems)


def _during(turn: Turn, member: str, problem: Problem) -> Problem:
    staying = [f"{each.namespace}/{each.schedule}" for each in turn.applications if not each.standby]
    is_interrupted = turn.phase == Phase.GRANTED
    if is_interrupted and problem.reason in _OF_MEMBER and problem.subject == member:
        advice = (
            "It is being maintained. If it does not return, open the console of its host, and boot the previous "
            "kernel. No other member is maintained until then."
        )
        problem = replace(problem, message=f"{problem.message} {advice}", command=f"provision status {member}")
    elif problem.reason not in _OF_REDUNDANCY and not (
        is_interrupted and problem.reason in _OF_OUTAGE and problem.subject in (member, *staying)
    ):
        return problem
    return replace(problem, delay=max(problem.delay, turn.tolerated_seconds))
