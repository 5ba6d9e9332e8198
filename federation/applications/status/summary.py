"""Describes where an application's data is, what was lost and what is at risk, for Events and the status. Pure."""

import datetime as dt
from collections.abc import Iterator, Sequence

from cluster.machinery.objects import Key, Object
from cluster.machinery.timestamps import parse_time
from cluster.problems import Problem
from federation.api.records.reasons import Reason, needs_person
from federation.api.records.state import DataState, DeadNode, Place, Restored, Standby
from federation.applications.decisions.places import first_usable
from federation.applications.status.losses import describe_prospect, describe_restore, describe_unmerged
from federation.applications.status.preparedness import preparedness

PROTECTED, AT_RISK, RECOVERING, BLOCKED = "Protected", "AtRisk", "Recovering", "Blocked"
WORST_FIRST = (BLOCKED, RECOVERING, AT_RISK, PROTECTED)
_STALE_STANDBY = (Reason.STANDBY_BEHIND, Reason.STANDBY_COLD)
_NOTICE_SECONDS = 10
"""A backup is this much older when the federation has noticed the loss of a site."""


def data_summary(schedule: Key, state: DataState, now: dt.datetime, common_hold: Problem | None = None) -> Object:
    """Summarize the state of a BackupSchedule's data. `common_hold` concerns all applications."""
    owner, holds, warnings = state.operation, holds_at(state, now, common_hold), list(state.warnings)
    time, standby = state.backup_time or (state.restored.backup_time if state.restored else ""), state.standby
    if state.rejected:
        warnings.insert(0, Problem(Reason.OPERATION_FAILED, state.rejected))
    choice = next(iter(state.places), None) if owner else first_usable(state.places)
    operation = owner and {"name": owner.name, "type": owner.type, "stage": owner.stage, "message": owner.message}
    told = (describe_restore(state.restored) if state.restored else "", *_problems(state, holds))
    return {
        "namespace": schedule.namespace,
        "name": schedule.name,
        "group": sorted([schedule.namespace, *state.group.others]) if state.group and state.group.others else [],
        "cluster": state.cluster,
        "origin": state.origin,
        "state": verdict_on(state, holds),
        "down": state.outage.message if state.outage else "",
        "isDownExpected": state.outage is not None and state.outage.is_expected,
        "prediction": choice and _place_fields(choice),
        "places": list(map(_place_fields, state.places)),
        "claims": [{"name": name, "node": node or None} for name, node in sorted(state.claim_nodes.items())],
        "deadNodes": list(map(_node_fields, state.dead_nodes)),
        "missingNodes": list(map(_node_fields, state.missing_nodes)),
        "backupAgeSeconds": _age(time, now),
        "backupTime": time or None,
        "standby": standby and _standby_fields(standby, now),
        "message": "; ".join(filter(None, told)),
        "operation": operation,
        "holds": list(map(_problem_fields, holds)),
        "warnings": list(map(_problem_fields, warnings)),
        "lastRestore": state.restored and _restore_fields(state.restored),
        **preparedness(state, now),
        "unmergedWrites": [
            {
                "cluster": kept.cluster,
                "claims": list(kept.claims),
                "since": kept.since or None,
                "until": kept.until or None,
                "messages": list(describe_unmerged(kept)),
            }
            for kept in state.unmerged
        ],
    }


def holds_at(state: DataState, now: dt.datetime, common_hold: Problem | None = None) -> list[Problem]:
    """Return the state's holds, and those that have come about since it was stored, because its copies have aged."""
    holds, age, limit = (
        list(filter(None, (common_hold, *state.holds))),
        _age(state.recovery_point, now),
        state.max_age_seconds,
    )
    if state.operation is not None:
        return holds
    if age is not None and limit is not None and age + _NOTICE_SECONDS > limit:
        holds.append(Problem(Reason.BACKUP_TOO_OLD, f"the last backup is too old for maxAgeSeconds ({limit})"))
    if not holds and (beyond := _beyond_accepted_loss(state, now)):
        holds.append(beyond)
    if not holds and (unchecked := _why_unchecked(state)):
        holds.append(Problem(Reason.NOT_CHECKED, unchecked))
    return holds


def _why_unchecked(state: DataState) -> str:
    """Return why a state that has no holds is not Protected, for example because only its Placement was read."""
    if state.message or state.backup is None:
        return state.message or "no backup is known"
    return "" if state.places else "the federation has not checked it yet"


def _beyond_accepted_loss(state: DataState, now: dt.datetime) -> Problem | None:
    """Return a hold if a failover would now lose more than the policy accepts."""
    if (measurements := state.measurements) is None or (accepted := measurements.loss_objective) is None:
        return None
    if (age := _age(measurements.point, now)) is None or age <= accepted:
        return None
    why = f"a failover would lose the writes after {measurements.point}, which is more than the accepted {accepted} s"
    causes = (warning.message for warning in state.warnings if warning.reason in _STALE_STANDBY)
    return Problem(Reason.LOSS_NOT_ACCEPTED, ": ".join((why, *causes)))


def _problem_fields(problem: Problem) -> Object:
    return {
        "reason": str(problem.reason),
        "message": problem.message,
        "command": problem.command,
        "until": problem.until or None,
    }


def _node_fields(node: DeadNode) -> Object:
    return {"name": node.name, "since": node.since, "claims": list(node.claims)}


def _age(time: str, now: dt.datetime) -> int | None:
    return max(0, int((now - parse_time(time)).total_seconds())) if time else None


def _standby_fields(standby: Standby, now: dt.datetime) -> Object:
    return {
        "cluster": standby.cluster,
        "time": standby.time or None,
        "ageSeconds": _age(standby.time, now),
        "olderClaims": [{"name": name, "time": time} for name, time in sorted(standby.earlier.items())],
        "message": standby.message,
    }


def _restore_fields(restored: Restored) -> Object:
    # A promoted replica can be slightly older than the last backup.
    times = filter(None, (restored.lost_since or restored.backup_time, restored.replica_time))
    return {
        "backup": restored.backup,
        "backupTime": restored.backup_time,
        "copyTime": restored.copy_time or None,
        "lastContact": restored.last_contact or None,
        "switchTime": restored.time,
        "previousCluster": restored.previous_cluster,
        "lossless": restored.lossless,
        "replicaTime": restored.replica_time or None,
        "lostSince": None if restored.lossless else min(times, default=""),
        "requestedTime": restored.requested_time or None,
        "undo": restored.undo or None,
        "lostClaims": list(restored.lost_claims),
        "emptyClaims": list(restored.empty_claims),
        "message": describe_restore(restored),
    }


def _place_fields(place: Place) -> Object:
    return {
        "source": place.source.value,
        "cluster": place.cluster,
        "since": place.since or None,
        "obstacle": place.obstacle.message if place.obstacle else "",
        "message": describe_prospect(place),
    }


def verdict_on(state: DataState, holds: Sequence[Problem]) -> str:
    if state.operation is None and state.cluster:
        return AT_RISK if holds else PROTECTED
    return BLOCKED if any(map(needs_person, holds)) else RECOVERING


def data_warning(state: DataState) -> str:
    return "; ".join(_problems(state, list(state.holds)))


def _problems(state: DataState, holds: list[Problem]) -> Iterator[str]:
    if (owner := state.operation) is not None:
        yield operation_text(owner.name, owner.type, owner.stage, owner.message)
    yield from (f"{hold.message} (`{hold.command}`)" if hold.command else hold.message for hold in holds)
    if state.rejected:
        yield state.rejected
    yield from (message for kept in state.unmerged for message in describe_unmerged(kept))


def operation_text(name: str, type: str, stage: str, message: str) -> str:  # noqa: A002 - the field's name
    return f"DataOperation {name} ({type}) is in the stage {stage}{': ' * bool(message)}{message}"
