"""Names the command that undoes a switch after which the application does not run. Pure."""

from collections.abc import Sequence

from msgspec.structs import replace

from cluster.machinery.timestamps import parse_time
from cluster.problems import Problem
from federation.api.records.move_request import ROLLBACK_LEAVING_DATA, request_of, settings_of
from federation.api.records.operation import Operation, Result, Stage, Type
from federation.api.records.reasons import Reason
from federation.api.records.state import DataState
from federation.applications.decisions.situation import Known, Situation


def with_way_back(state: DataState, situation: Situation, parts: Sequence[Known]) -> DataState:
    """Return the state of one of the parts, with the advice in its holds."""
    if move := next((each for each in situation.operations if each.spec.type == Type.MOVE), None):
        hold = None if move.part_namespace else _why_stuck(move, parts)
        return replace(state, holds=(*state.holds, hold)) if hold else state
    switched = (each for part in parts for each in part.situation.ended if each.status.switch_time)
    last = max(switched, key=lambda each: each.status.switch_time, default=None)
    if last is None or last.status.result == Result.SUCCEEDED or last.status.target != state.cluster:
        return state
    if (former := last.status.source) == state.cluster or former not in situation.candidates:
        return state
    advice = f"; to take it back to {former}, run `{situation.command('restore', '--cluster', former)}`"
    holds = (
        replace(hold, message=hold.message + advice) if hold.reason == Reason.APPLICATION_DOWN else hold
        for hold in state.holds
    )
    return replace(state, holds=tuple(holds))


def _why_stuck(move: Operation, parts: Sequence[Known]) -> Problem | None:
    """A move that has given its target the data waits for ever, because only a person can give up the new writes."""
    source, target, stage = move.spec.source, move.spec.target, move.status.stage
    if stage not in (Stage.STARTING, Stage.RETURNING) or move.spec.cancel == ROLLBACK_LEAVING_DATA:
        return None
    if not any(state.cluster == target for state, _ in parts):
        return None
    rollback = f"federate migrate move {request_of(move).subject} --rollback"
    is_lost = any(target in situation.lost or state.stranded_claims for state, situation in parts)
    # Before its timeout, an error more likely means that a cluster is about to be found silent.
    elapsed = parts[0].situation.now - parse_time(move.status.start_time)
    is_late = elapsed.total_seconds() >= settings_of(move).timeout_seconds
    has_failed = is_late and any(part.status.attempts for part in move.parts())
    if is_lost or (has_failed and stage == Stage.RETURNING):
        what = f"{target} or one of its nodes" if is_lost else f"the files to be copied back to {source}"
        why = f"the move waits for {what}; a rollback with --leave-data lacks what was written in {target}"
        return Problem(Reason.MOVE_STUCK, why, f"{rollback} --leave-data")
    why = f"the application has not become ready in {target}, and the move keeps waiting for that"
    return Problem(Reason.MOVE_STUCK, why, rollback) if has_failed and target in parts[0].situation.healthy else None
