"""Decides what it means that a standby refuses the application's objects, or that its own cluster lacks some. Pure."""

from collections.abc import Iterator, Sequence

from cluster.problems import Problem
from federation.api.records.operation import Stage, Type
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState, Place
from federation.applications.decisions.places import first_usable
from federation.applications.decisions.situation import Checks, Situation

REFUSED = (Reason.STANDBY_CANNOT_START, Reason.STANDBY_REFUSES)
_MAX_LISTED = 5
_BEFORE_STOP = (None, Stage.PLANNING, Stage.WAITING)


def refuses(checks: Checks, cluster: str) -> bool:
    return any(problem.reason in REFUSED for problem in checks.refusals.get(cluster, ()))


def refused_start(problems: Sequence[Problem]) -> Problem | None:
    return next((problem for problem in problems if problem.reason == Reason.STANDBY_CANNOT_START), None)


def refusal_holds(state: DataState, situation: Situation, listed: Sequence[Place]) -> Iterator[Problem]:
    """Yield every refusal, and the open questions of the standby that a failover would choose."""
    chosen = first_usable(listed)
    for cluster in (name for name in situation.candidates if name != state.cluster):
        for problem in situation.checks.refusals.get(cluster, ()):
            if problem.reason in REFUSED or (chosen is not None and chosen.cluster == cluster):
                yield problem


def unapplied_holds(state: DataState, situation: Situation) -> list[Problem]:
    """Name the first few, beginning with the workloads."""
    return [
        Problem(Reason.NOT_APPLIED, f"{each.title} is not applied in {state.cluster}: {each.why}")
        for each in sorted(situation.unapplied, key=lambda each: not each.has_pods)[:_MAX_LISTED]
    ]


def is_optional(state: DataState, situation: Situation) -> bool:
    """
    Return whether the operation is a restore that is about to stop an application whose data is intact.

    Only such an operation ends because of any refusal. A failover waits only if the application could not start.
    """
    own = next((each for each in situation.operations if state.operation and each.uid == state.operation.uid), None)
    is_requested = own is not None and own.spec.type == Type.RESTORE and own.status.stage in _BEFORE_STOP
    return is_requested and situation.is_whole(state) and not situation.has_lost_claims(state)


def why_cannot_hand_over(state: DataState, situation: Situation) -> Problem | None:
    """Name a workload that the federation does not have or cannot write to, and so cannot stop."""
    if (source := situation.source(state)) is not None and source.foreign_writers:
        why = f"in {state.cluster}, {source.foreign_writers[0]} uses a claim of the application, but is not part of it"
        return Problem(Reason.CANNOT_STOP, f"{why}; stop or delete it first")
    has_stuck_pods = any(each.has_pods for each in situation.unapplied)
    return unapplied_holds(state, situation)[0] if has_stuck_pods else None
