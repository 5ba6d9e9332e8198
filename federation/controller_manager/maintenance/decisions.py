"""Decides the next step of a member's turn. Pure. See federation/decisions/0055-one-site-at-a-time.md."""

import datetime as dt
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from cluster.data.leases.maintenance import RECOVERY_SECONDS, Announcement
from cluster.machinery.objects import Key, Object
from cluster.machinery.timestamps import format_time, parse_time
from federation.api.records.operation import Operation, Result, Stage, Type
from federation.controller_manager.maintenance.applications import Application
from federation.membership.health import READY
from federation.membership.remedies import is_announced
from federation.membership.turns import WINDOW, Phase, Resident, Turn, turn_of

DRAIN_SECONDS = 30
"""How long clients get to leave a member that was removed from DNS, in addition to the TTL."""
START_SECONDS = 300
"""How long an application may take to become ready in its standby, as in a Move."""
ATTEMPTS, RETRY_SECONDS = 3, 60
"""Only a rejected move is repeated. Any other may have stopped the application, and would do so again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    member: str
    now: dt.datetime
    clusters: Mapping[str, Object]
    requests: Mapping[str, int]
    """The seconds of downtime of each of the member's requests."""
    stopped: str
    """Why the member's window has stopped."""
    lost_hosts: Sequence[str]
    applications: Mapping[Key, Application]
    operations: Sequence[Operation]
    """Those of this turn, oldest first."""
    announcement: Announcement | None = None
    """The drain or the reboot that the member's request announces."""
    ttl: int = 0
    """The longest TTL of the federation's DNS records."""


class Step(NamedTuple):
    turn: Turn | None
    move: tuple[Application, str] | None = None
    """The application to move now, and its target."""


def next_step(turn: Turn | None, facts: Facts) -> Step:
    if turn is None or (not turn.is_active and turn.request not in facts.requests):
        return Step(_new_turn(turn, facts))
    if running := next((each for each in facts.operations if each.status.result is None), None):
        message = f"{running.title} moves {running.namespace} to {running.spec.target}"
        return Step(replace(turn, message=message, is_moving=True))
    turn = replace(turn, is_moving=False)
    if turn.phase == Phase.RETURNING:
        return _return(turn, facts)
    if turn.request not in facts.requests:
        return Step(_enter(turn, Phase.RETURNING, facts))
    if turn.phase == Phase.WAITING:
        return Step(_begin(replace(turn, downtime_seconds=facts.requests[turn.request]), facts))
    if turn.phase == Phase.LEAVING:
        return _leave(turn, facts)
    if turn.phase != Phase.GRANTED:
        return Step(turn)
    why = _why_no_reboot(turn, facts)
    return Step(replace(turn, message=why, announcement=(None if why else facts.announcement) or turn.announcement))


def must_cancel(operation: Operation, facts: Facts) -> bool:
    """
    Return whether to undo an operation, which no person watches.

    A Move would wait forever for an application that does not become ready in its target, and a Restore for a quarter
    of an hour. The turn then brings it back. A Restore whose source is lost would continue with loss, without the
    waits of an automatic failover.
    """
    status = operation.status
    if status.result or operation.is_canceled:
        return False
    if operation.spec.type == Type.MOVE:
        is_late = status.stage == Stage.STARTING and any(part.status.attempts for part in operation.parts())
        return is_late and _is_ready(status.source, facts) and _is_ready(status.target, facts)
    if status.stage == Stage.STARTING and status.switch_time and status.source == facts.member:
        is_late = (facts.now - parse_time(status.switch_time)).total_seconds() >= START_SECONDS
        return is_late and _is_ready(status.source, facts) and _is_ready(status.target, facts)
    sources = [each.cluster for each in facts.applications.values() if each.is_moved_by(operation)]
    is_saved = status.stage in (Stage.SWITCHING, Stage.STARTING) or all(
        part.status.final_backup for part in operation.parts()
    )
    return not is_saved and any(_why_unhealthy(source, facts) for source in sources)


def _enter(turn: Turn, phase: Phase, facts: Facts) -> Turn:
    return replace(turn, phase=phase, phase_time=format_time(facts.now), message="")


def _new_turn(earlier: Turn | None, facts: Facts) -> Turn | None:
    """Without a request, a failure stays in the status for as long as it keeps an application away."""
    if facts.requests:
        return Turn(*min(facts.requests.items()), format_time(facts.now), format_time(facts.now))
    return replace(earlier, request="") if earlier and any(_away(earlier, facts)) else None


def _begin(turn: Turn, facts: Facts) -> Turn:
    if why := _why_unhealthy(facts.member, facts) or next(_obstacles(turn, facts), ""):
        return replace(turn, message=why)
    residents = []
    for application in _present(facts):
        must_move = application.must_move(turn.downtime_seconds)
        if why := application.why_immovable() if must_move else application.why_busy:
            return replace(turn, message=why)
        residents.append(Resident(*application.key, application.targets[0] if must_move else ""))
    users = (each for each in facts.applications.values() if facts.member in (each.cluster, *each.standbys))
    affected = tuple(str(key) for application in users for key in application.parts)
    return replace(_enter(turn, Phase.LEAVING, facts), applications=tuple(residents), affected=affected)


def _leave(turn: Turn, facts: Facts) -> Step:
    if rivals := _other_turns(facts):  # two leaders have each begun one
        return Step(replace(_enter(turn, Phase.RETURNING, facts), message=f"cluster {rivals[0]} goes first"))
    if why := _why_unhealthy(facts.member, facts) or next(_obstacles(turn, facts), ""):
        return Step(replace(turn, message=why))
    for resident in turn.applications:
        application = facts.applications.get(Key(resident.namespace, resident.schedule))
        if not resident.standby or application is None:
            continue
        if failure := _failure(application, resident.standby, facts):
            return Step(replace(_enter(turn, Phase.RETURNING, facts), failure=failure))
        if application.cluster == facts.member:
            return _move(turn, application, resident.standby, facts)
    granted = _enter(turn, Phase.GRANTED, facts)
    return Step(replace(granted, message=_why_no_reboot(granted, facts)))


def _why_no_reboot(turn: Turn, facts: Facts) -> str:
    """The member asks before each host, so it takes down no second host of the federation while the first is away."""
    staying = {(each.namespace, each.schedule) for each in turn.applications if not each.standby}
    for application in _present(facts):
        if application.key not in staying and application.must_move(turn.downtime_seconds):
            return f"{application.key} has come to {facts.member}, and a reboot would stop it for too long"
    is_draining = turn.request.startswith(WINDOW) and 0 <= turn.seconds_in_phase(facts.now) < facts.ttl + DRAIN_SECONDS
    return next(_obstacles(turn, facts), f"clients are leaving {facts.member}" if is_draining else "")


def _return(turn: Turn, facts: Facts) -> Step:
    """The turn lasts until the member is healthy, so that an update which has broken it reaches no other member."""
    if why := _why_unhealthy(facts.member, facts):
        return Step(replace(turn, message=why))
    if turn.announcement:  # the applications that have stayed may still be starting
        has_expired = not 0 <= turn.seconds_in_phase(facts.now) < RECOVERY_SECONDS
        message = f"the announcement of {facts.member} has not expired"
        return Step(replace(turn, message=message, announcement=None if has_expired else turn.announcement))
    for application in _away(turn, facts):
        if failure := _failure(application, facts.member, facts):
            turn = replace(turn, failure=failure)
        elif is_announced(facts.clusters[facts.member]):  # it could not fail over from there yet
            return Step(replace(turn, message=f"the announcement of {facts.member} has not expired"))
        else:
            return _move(turn, application, facts.member, facts)
    return Step(_enter(turn, Phase.FAILED, facts) if turn.failure else None)


def _move(turn: Turn, application: Application, target: str, facts: Facts) -> Step:
    for earlier in _attempts(application, target, facts)[-1:]:
        if 0 <= (facts.now - parse_time(earlier.status.completion_time)).total_seconds() < RETRY_SECONDS:
            return Step(replace(turn, message=f"{earlier.title} has ended: {earlier.status.message}"))
    why = _why_unhealthy(target, facts) or application.why_immovable(target, is_return=target == facts.member)
    return Step(replace(turn, message=why, is_moving=not why), None if why else (application, target))


def _attempts(application: Application, target: str, facts: Facts) -> list[Operation]:
    return [each for each in facts.operations if each.spec.target == target and application.is_moved_by(each)]


def _failure(application: Application, target: str, facts: Facts) -> str:
    attempts = _attempts(application, target, facts)
    if not attempts or (last := attempts[-1].status).result == Result.SUCCEEDED:
        return ""
    is_final = last.result != Result.REJECTED or len(attempts) >= ATTEMPTS
    return f"cannot move {application.key} to {target}: {last.message}" if is_final else ""


def _present(facts: Facts) -> list[Application]:
    return [application for application in facts.applications.values() if application.cluster == facts.member]


def _away(turn: Turn, facts: Facts) -> Iterator[Application]:
    """Yield the applications that are where this turn has put them. Those that a person has moved since then stay."""
    for resident in turn.applications:
        application = facts.applications.get(Key(resident.namespace, resident.schedule))
        if application is not None and resident.standby and application.cluster == resident.standby:
            has_left, has_returned = (
                any(
                    each.status.result == Result.SUCCEEDED or each.status.switch_time
                    for each in _attempts(application, target, facts)
                    if each.status.result != Result.ROLLED_BACK
                )
                for target in (resident.standby, facts.member)
            )
            if has_left and not has_returned:
                yield application


def _other_turns(facts: Facts) -> list[str]:
    turns = {name: turn_of(cluster) for name, cluster in facts.clusters.items() if name != facts.member}
    return [name for name, turn in turns.items() if turn and turn.is_active]


def _obstacles(turn: Turn, facts: Facts) -> Iterator[str]:
    """Yield the reasons for which the member must not be interrupted now."""
    if facts.stopped and turn.request.startswith(WINDOW):
        yield f"its window has stopped: {facts.stopped}"
    announced = [name for name, cluster in facts.clusters.items() if name != facts.member and is_announced(cluster)]
    yield from (f"cluster {name} is being maintained" for name in (*_other_turns(facts), *announced))
    yield from (f"host {name} of the federation does not respond" for name in facts.lost_hosts)
    for application in facts.applications.values():
        if application.cluster != facts.member:
            if facts.member in application.standbys and application.may_need_standby:
                yield f"{application.key} may need its standby {facts.member}"
        elif application.standbys and not any(_is_ready(name, facts) for name in application.standbys):
            yield f"no standby of {application.key} is Ready"


def _is_ready(name: str, facts: Facts) -> bool:
    return (facts.clusters.get(name, {}).get("status") or {}).get("phase") == READY


def _why_unhealthy(name: str, facts: Facts) -> str:
    if not _is_ready(name, facts):
        return f"cluster {name} is not Ready"
    nodes = facts.clusters[name]["status"].get("nodes") or {}
    return f"a Node of cluster {name} is not Ready" if nodes.get("ready", 0) < nodes.get("total", 0) else ""
