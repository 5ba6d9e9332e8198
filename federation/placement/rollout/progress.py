"""
Advances a rollout by one step, and decides which version each cluster should run. Pure.

starts.py says whether it begins again, gates.py which stages have started, and turns.py which clusters update now.
Without stages, and after the last one, every cluster may take its turn and only the budget limits the pace.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from federation.placement.rollout.copies import MAX_NAMED, Copy, names_of
from federation.placement.rollout.gates import has_started, position, through_stages, without_timers
from federation.placement.rollout.inputs import RolloutInputs
from federation.placement.rollout.phases import FAILED_PHASES, Phase, State, Trigger
from federation.placement.rollout.requests import RETRY
from federation.placement.rollout.starts import has_lost_its_stages, restarted, with_failure_noted
from federation.placement.rollout.state import ClusterRollout, Rollout, Version
from federation.placement.rollout.turns import Entries, settled, take_turns


def advance(rollout: Rollout, inputs: RolloutInputs) -> Rollout:
    """Return the next state. `rollout` has an entry for each copy. Entries of other clusters are left unchanged."""
    copies = inputs.copies
    before = {previous.cluster: previous for previous in rollout.clusters}
    entries = {copy.cluster: settled(inputs.workload, copy, before[copy.cluster]) for copy in copies}
    rollout = restarted(rollout, inputs)
    if rollout.phase not in FAILED_PHASES:
        if any(entry.state != before[name].state for name, entry in entries.items()):
            rollout = replace(rollout, since="")  # each cluster gets the full deadline
        if why := _why_paused(rollout, inputs):
            rollout = without_timers(rollout).after(Trigger.PAUSE, why)
        else:
            rollout = through_stages(rollout, inputs, entries)
    rollout = with_failure_noted(rollout, inputs)
    goals = {copy.cluster: _goal(rollout, inputs, copy, entries[copy.cluster]) for copy in copies}
    entries = take_turns(inputs.workload, copies, entries, goals, inputs.now)
    if rollout.phase == Phase.PROGRESSING:
        rollout, entries = _in_progress(rollout, inputs, entries)
    for current in copies:
        entry = entries[current.cluster]
        entry = entry.with_versions(good=replace(entry.good, partition=entry.partition))
        stage = current.stage.name if inputs.stages else ""
        before[current.cluster] = replace(entry, stage=stage, traffic=_traffic(rollout, inputs, current, entry))
    return replace(rollout, clusters=tuple(before[name] for name in sorted(before)))


def _why_paused(rollout: Rollout, inputs: RolloutInputs) -> str:
    if has_lost_its_stages(rollout, inputs):
        return (
            f"stage {rollout.stage} has not passed, and policy {rollout.policy} no longer applies; "
            f"to continue without stages, annotate the object with {RETRY}={rollout.attempt}"
        )
    return "the rollout is paused" if inputs.requests.paused else ""


def _goal(rollout: Rollout, inputs: RolloutInputs, copy: Copy, entry: ClusterRollout) -> Version:
    """Return the version that the cluster should run as soon as the budget allows."""
    good = replace(entry.good, partition=copy.target.partition)
    if inputs.requests.paused:
        return entry.runs
    if not copy.is_changed(entry):
        return copy.target  # an undo passes no gates
    if rollout.phase in (*FAILED_PHASES, Phase.PAUSED):
        return good if rollout.phase == Phase.ROLLED_BACK and not entry.runs.same_content(good) else entry.runs
    if has_started(rollout, copy.stage.name) and not copy.blocked_by:
        return copy.target
    abandoned = entry.state == State.UPDATING and not entry.runs.same_content(copy.target)
    # An update that a newer revision has superseded would otherwise hold its part of the budget forever.
    return good if abandoned and not copy.blocked_by and not entry.runs.same_content(good) else entry.runs


def _in_progress(rollout: Rollout, inputs: RolloutInputs, entries: Entries) -> tuple[Rollout, Entries]:
    """Describe what the rollout waits for, or complete it."""
    open_ = [copy for copy in inputs.copies if entries[copy.cluster].state != State.UPDATED]
    if rollout.stage or any(not copy.skipped and not copy.absent for copy in open_):
        return rollout.after(Trigger.PROCEED, rollout.message or _describe(rollout, open_, entries)), entries
    if any(
        copy.partition(copy.target) and copy.pods.wanted and _is_partial(rollout, entries) for copy in inputs.copies
    ):
        return rollout.after(Trigger.FINISH, "the partition keeps the lower ordinals at their revision"), entries
    message = f"{names_of([copy.cluster for copy in open_])} will be updated as soon as possible" if open_ else ""
    rollout = rollout.after(Trigger.FINISH, message)
    if open_ and len(open_) == len(inputs.copies):
        return rollout, entries  # no cluster has proven the revision
    done = {
        name: entry.with_versions(good=entry.runs) if entry.state == State.UPDATED else entry
        for name, entry in entries.items()
    }
    return replace(rollout, stable=rollout.target, proven=_proven(rollout, inputs)), done


def _proven(rollout: Rollout, inputs: RolloutInputs) -> tuple[str, ...]:
    """Add the completed release. A return to an earlier one forgets the release that was undone."""
    if not inputs.stages or not inputs.copies:
        return rollout.proven if inputs.stages else ()
    if inputs.release in rollout.proven:
        return rollout.proven[: rollout.proven.index(inputs.release) + 1]
    return (*rollout.proven[-1:], inputs.release)


def _is_partial(rollout: Rollout, entries: Entries) -> bool:
    return rollout.target != rollout.stable or any(
        not entry.runs.same_content(entry.good) for entry in entries.values()
    )


def _describe(rollout: Rollout, open_: Sequence[Copy], entries: Entries) -> str:
    parts = []
    for current in open_:
        entry = entries[current.cluster]
        if entry.state == State.WAITING:
            continue
        pods, text = current.pods, f"{current.cluster} is {entry.state.lower()}"
        if entry.state not in (State.DRAINING, State.STOPPING) and (current.problem or current.failure):
            text += f" ({current.problem or current.failure})"[:512]
        elif entry.state == State.UPDATING and entry.grant is not None and not entry.grant:
            text = f"{current.cluster} waits because too many Pods are unavailable ({pods.available} available there)"
        parts.append(text)
    blocked = next((f"{copy.cluster} waits for {copy.blocked_by}" for copy in open_ if copy.blocked_by), "")
    due = any(has_started(rollout, copy.stage.name) for copy in open_)
    idle = "too many Pods are unavailable to update another cluster" if due else "Pods are not ready"
    text = ", ".join(parts[:MAX_NAMED]) or blocked or idle
    return f"stage {rollout.stage}: {text}" if rollout.stage else text


def _traffic(rollout: Rollout, inputs: RolloutInputs, copy: Copy, entry: ClusterRollout) -> int | None:
    """Return a cluster's percentage of DNS answers. A small share lasts until the next stage starts."""
    if entry.since:
        return 0
    if not rollout.stage or entry.runs.same_content(entry.good):
        return None
    if not inputs.stages:
        return entry.traffic or None  # its policy is gone, and the revision is still on trial
    on_trial = not rollout.approved or position(rollout, copy.stage.name) >= position(rollout, rollout.stage)
    return copy.stage.traffic_percent if on_trial else None
