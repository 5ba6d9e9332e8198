"""
Advances a rollout: passes or fails its stages, and decides which version each cluster should run. Pure.

Without stages, and after the last one, every cluster may take its turn and only the budget limits the pace.
"""

import datetime as dt
from collections.abc import Sequence
from dataclasses import dataclass, replace

from cluster.machinery.timestamps import format_time, parse_time
from federation.placement.rollout.budgets import Workload
from federation.placement.rollout.copies import Copy
from federation.placement.rollout.stages import NO_STAGES, Stage, Stages
from federation.placement.rollout.state import (
    AWAITING_APPROVAL,
    COMPLETE,
    DRAINING,
    FAILED_PHASES,
    HALTED,
    PAUSED,
    PROGRESSING,
    ROLLED_BACK,
    SOAKING,
    STOPPING,
    UPDATED,
    UPDATING,
    WAITING,
    ClusterRollout,
    Rollout,
    Version,
)
from federation.placement.rollout.turns import Entries, settled, take_turns

APPROVE = "federation.hanse.io/approve"
"""Template annotation. The value STAGE/NUMBER approves that stage of that rollout."""
PAUSE = "federation.hanse.io/rollout-paused"
"""Template annotation. While it is "true", no further cluster starts to update."""
RETRY = "federation.hanse.io/retry-rollout"
"""Template annotation. Each new value starts the rollout again."""
MAX_NAMED = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloutInputs:
    """The inputs to one step of a rollout."""

    now: dt.datetime
    workload: Workload
    copies: Sequence[Copy]
    cause: str
    stages: Stages = NO_STAGES
    paused: bool = False
    approval: str = ""
    """The value of the approval annotation."""
    approved_stages: frozenset[str] = frozenset()
    """For a ConfigMap or Secret: the stages that a workload which uses it has been approved for."""
    min_soak_seconds: int = 0


def advance(rollout: Rollout, inputs: RolloutInputs) -> Rollout:
    """Return the next state. `rollout` has an entry for each copy. Entries of other clusters are left unchanged."""
    copies = inputs.copies
    before = {previous.cluster: previous for previous in rollout.clusters}
    entries = {copy.cluster: settled(inputs.workload, copy, before[copy.cluster]) for copy in copies}
    rollout = _restarted(rollout, inputs)
    if rollout.phase not in FAILED_PHASES:
        if any(entry.state != before[name].state for name, entry in entries.items()):
            rollout = replace(rollout, since="")  # each cluster gets the full deadline
        rollout = _through_stages(rollout, inputs, entries)
    goals = {copy.cluster: _goal(rollout, inputs, copy, entries[copy.cluster]) for copy in copies}
    entries = take_turns(inputs.workload, copies, entries, goals, inputs.now)
    if rollout.phase == PROGRESSING:
        rollout, entries = _in_progress(rollout, inputs, entries)
    for current in copies:
        entry = entries[current.cluster]
        good = replace(entry.good, partition=entry.runs.partition)
        stage = current.stage.name if inputs.stages else ""
        before[current.cluster] = replace(entry, good=good, stage=stage, traffic=_traffic(rollout, current, entry))
    return replace(rollout, clusters=tuple(before[name] for name in sorted(before)))


def _restarted(rollout: Rollout, inputs: RolloutInputs) -> Rollout:
    """Begin at the first stage if the template or the list of stages has changed."""
    names = tuple(stage.name for stage in inputs.stages.ordered) if inputs.stages else ()
    unfinished = rollout.stage or rollout.phase != COMPLETE
    if rollout.cause == inputs.cause and (names == rollout.stages or not unfinished):
        return replace(rollout, stages=names)
    rollout = replace(rollout, cause=inputs.cause, number=rollout.number + 1, stages=names, phase=PROGRESSING)
    return _at_stage(rollout, names[0] if names else "")


def _at_stage(rollout: Rollout, name: str) -> Rollout:
    return replace(rollout, stage=name, approved=False, since="", ready_since="")


def _position(rollout: Rollout, stage: str) -> int:
    return rollout.stages.index(stage) if stage else len(rollout.stages)


def _through_stages(rollout: Rollout, inputs: RolloutInputs, entries: Entries) -> Rollout:
    """Pass as many stages as possible, and set the phase."""
    if inputs.paused:
        return replace(rollout, phase=PAUSED, message="the rollout is paused", since="", ready_since="")
    changed = [copy for copy in inputs.copies if _is_changed(copy, entries[copy.cluster])]
    while rollout.stage:
        position = _position(rollout, rollout.stage)
        reached = [copy for copy in changed if _position(rollout, copy.stage.name) <= position]
        own = [copy for copy in reached if copy.stage.name == rollout.stage]
        is_needed = len(reached) < len(changed) or all(copy.skipped for copy in reached)
        if own and all(copy.skipped for copy in own) and is_needed:
            message = f"stage {rollout.stage} waits for {_names(own)}, which cannot be updated now"
            return replace(rollout, phase=PROGRESSING, message=message, since="", ready_since="")
        if own:
            rollout, passed = _check_stage(rollout, inputs, own[0].stage, reached, entries)
            if not passed:
                return rollout
        elif rollout.approved and changed and (rollout.since or rollout.ready_since or _was_started(rollout, entries)):
            return _failed(rollout, inputs, "the object left its clusters before the stage had passed")
        rollout = _at_stage(rollout, (*rollout.stages, "")[position + 1])
    return replace(rollout, phase=PROGRESSING, message="")


def _was_started(rollout: Rollout, entries: Entries) -> bool:
    """Return whether a cluster of the current stage got the revision and is now being evicted."""
    evicting = (entry for entry in rollout.clusters if entry.cluster not in entries)
    return any(entry.stage == rollout.stage and entry.runs.revision == rollout.target for entry in evicting)


def _is_changed(copy: Copy, entry: ClusterRollout) -> bool:
    """Return whether the rollout brings the cluster something other than its last good revision."""
    return not copy.target.same_content(entry.good)


def _check_stage(
    rollout: Rollout, inputs: RolloutInputs, stage: Stage, copies: Sequence[Copy], entries: Entries
) -> tuple[Rollout, bool]:
    """Return the rollout and whether the stage has passed. `copies` includes the updated clusters of earlier stages."""
    now, token = inputs.now, f"{stage.name}/{rollout.number}"
    outdated = [copy for copy in copies if entries[copy.cluster].runs != copy.target]
    approved = rollout.approved or inputs.approval == token or stage.name in inputs.approved_stages
    if stage.approval and not approved and any(copy.stage.name == stage.name for copy in outdated):
        message = f"stage {stage.name} needs approval: annotate the object with {APPROVE}={token}"
        return replace(rollout, phase=AWAITING_APPROVAL, message=message), False
    rollout = replace(rollout, approved=True, phase=PROGRESSING, message="")
    copies, pending = ([copy for copy in group if not copy.skipped] for group in (copies, outdated))
    for current in copies:
        if current.failure and current not in pending and current.confirms(entries[current.cluster]):
            return _failed(rollout, inputs, f"{current.cluster}: {current.failure}"), False
    if waits := [f"{copy.blocked_by or copy.awaits} in {copy.cluster}" for copy in copies if _waits(copy, pending)]:
        # The other object has its own deadline.
        return replace(rollout, message=f"stage {stage.name} waits for {waits[0]}", since="", ready_since=""), False
    unready = [copy for copy in copies if copy in pending or entries[copy.cluster].state != UPDATED or not copy.healthy]
    deadline = inputs.stages.deadline_seconds
    if unready:
        draining = any(entries[copy.cluster].state == DRAINING for copy in unready)
        since = format_time(now) if not rollout.since else rollout.since
        if _seconds_since(since, now) >= deadline and not draining:
            problem = next((f": {copy.problem}" for copy in unready if copy.problem), "")
            started = [copy for copy in unready if copy not in pending] or unready
            why = f"{_names(started)} did not become ready within {deadline} s{problem}"
            return _failed(rollout, inputs, why), False
        return replace(rollout, since="" if draining else since, ready_since=""), False
    ready_since, soak = rollout.ready_since or format_time(now), max(stage.soak_seconds, inputs.min_soak_seconds)
    soaked = _seconds_since(ready_since, now)
    if not soak or soaked >= soak:
        return rollout, True
    # Pods that keep turning unready must fail the stage, so the deadline ends only after an equally long calm.
    since = "" if soaked >= deadline else rollout.since
    message = f"stage {stage.name} must stay ready for {soak} s"
    return replace(rollout, phase=SOAKING, message=message, since=since, ready_since=ready_since), False


def _waits(copy: Copy, pending: Sequence[Copy]) -> bool:
    return bool(copy.blocked_by if copy in pending else copy.awaits)


def _seconds_since(stamp: str, now: dt.datetime) -> float:
    """Return the seconds that have surely passed. Stored times are rounded down to seconds."""
    return (now - parse_time(stamp)).total_seconds() - 1


def _failed(rollout: Rollout, inputs: RolloutInputs, why: str) -> Rollout:
    phase = ROLLED_BACK if inputs.stages.rolls_back else HALTED
    message = f"stage {rollout.stage} failed: {why}"[:2048]
    return replace(rollout, phase=phase, message=message, since=format_time(inputs.now), ready_since="")


def _goal(rollout: Rollout, inputs: RolloutInputs, copy: Copy, entry: ClusterRollout) -> Version:
    """Return the version that the cluster should run as soon as the budget allows."""
    good = replace(entry.good, partition=copy.target.partition)
    if inputs.paused:
        return entry.runs
    if not _is_changed(copy, entry):
        return copy.target  # an undo passes no gates
    if rollout.phase in FAILED_PHASES:
        return good if rollout.phase == ROLLED_BACK and not entry.runs.same_content(good) else entry.runs
    if _has_started(rollout, copy.stage.name) and not copy.blocked_by:
        return copy.target
    abandoned = entry.state == UPDATING and not entry.runs.same_content(copy.target)
    # An update that a newer revision has superseded would otherwise hold its part of the budget forever.
    return good if abandoned and not copy.blocked_by and not entry.runs.same_content(good) else entry.runs


def _has_started(rollout: Rollout, stage: str) -> bool:
    if not rollout.stage:
        return True
    return _position(rollout, stage) < _position(rollout, rollout.stage) + rollout.approved


def _in_progress(rollout: Rollout, inputs: RolloutInputs, entries: Entries) -> tuple[Rollout, Entries]:
    """Describe what the rollout waits for, or complete it."""
    open_ = [copy for copy in inputs.copies if entries[copy.cluster].state != UPDATED]
    if rollout.stage or any(not copy.skipped and not copy.absent for copy in open_):
        return replace(rollout, message=rollout.message or _describe(rollout, open_, entries)), entries
    message = f"{_names(open_)} will be updated as soon as possible" if open_ else ""
    rollout = replace(rollout, phase=COMPLETE, message=message)
    if any(
        copy.partition(copy.target) and copy.pods.wanted and _is_partial(rollout, entries) for copy in inputs.copies
    ):
        return replace(rollout, message="the partition keeps the lower ordinals at their revision"), entries
    if open_ and len(open_) == len(inputs.copies):
        return rollout, entries  # no cluster has proven the revision
    done = {
        name: replace(entry, good=entry.runs) if entry.state == UPDATED else entry for name, entry in entries.items()
    }
    return replace(rollout, stable=rollout.target), done


def _is_partial(rollout: Rollout, entries: Entries) -> bool:
    return rollout.target != rollout.stable or any(
        not entry.runs.same_content(entry.good) for entry in entries.values()
    )


def _describe(rollout: Rollout, open_: Sequence[Copy], entries: Entries) -> str:
    parts = []
    for current in open_:
        state = entries[current.cluster].state
        if state == WAITING:
            continue
        pods, text = current.pods, f"{current.cluster} is {state.lower()}"
        if state not in (DRAINING, STOPPING) and (current.problem or current.failure):
            text += f" ({current.problem or current.failure})"[:512]
        elif state == UPDATING and entries[current.cluster].grant is not None and not entries[current.cluster].grant:
            text = f"{current.cluster} waits because too many Pods are unavailable ({pods.available} available there)"
        parts.append(text)
    blocked = next((f"{copy.cluster} waits for {copy.blocked_by}" for copy in open_ if copy.blocked_by), "")
    due = any(_has_started(rollout, copy.stage.name) for copy in open_)
    idle = "too many Pods are unavailable to update another cluster" if due else "Pods are not ready"
    text = ", ".join(parts[:MAX_NAMED]) or blocked or idle
    return f"stage {rollout.stage}: {text}" if rollout.stage else text


def _traffic(rollout: Rollout, copy: Copy, entry: ClusterRollout) -> int | None:
    """Return a cluster's percentage of DNS answers. A small share lasts until the next stage starts."""
    if entry.since:
        return 0
    if not rollout.stage or entry.runs.same_content(entry.good):
        return None
    on_trial = not rollout.approved or _position(rollout, copy.stage.name) >= _position(rollout, rollout.stage)
    return copy.stage.traffic_percent if on_trial else None


def _names(copies: Sequence[Copy]) -> str:
    more = f" and {len(copies) - MAX_NAMED} more" if len(copies) > MAX_NAMED else ""
    return ", ".join(copy.cluster for copy in copies[:MAX_NAMED]) + more
