"""
Moves each cluster towards the version that it should run, when its turn has come. Pure.

    Waiting -> Draining (if its stage drains) -> Stopping (with the Recreate strategy) -> Updating -> Updated
"""

import datetime as dt
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from cluster.machinery.timestamps import format_time, parse_time
from federation.placement.rollout.budgets import ON_DELETE, RECREATE, ROLLING, Workload, grants_for
from federation.placement.rollout.copies import Copy
from federation.placement.rollout.phases import State
from federation.placement.rollout.state import ClusterRollout, Version

Entries = dict[str, ClusterRollout]


def settled(workload: Workload, copy: Copy, entry: ClusterRollout) -> ClusterRollout:
    """End a cluster's update and return its grant once it has replaced its Pods and they are available."""
    if entry.state not in (State.UPDATING, State.REVERTING) or copy.lost or not copy.confirms(entry):
        return entry
    pods = copy.pods
    if workload.strategy in (ROLLING, RECREATE):
        replaced = pods.updated >= pods.existing - copy.partition(entry.runs)
        if not replaced or pods.missing or pods.available < pods.existing:
            return entry
    return replace(entry, state=State.UPDATED, grant=None, since="")


def take_turns(
    workload: Workload, copies: Sequence[Copy], entries: Entries, goals: Mapping[str, Version], now: dt.datetime
) -> Entries:
    """Return the entries after starting the updates that the budget allows. `goals` has a version for each cluster."""
    updated = {copy.cluster: _without_stale_turn(entries[copy.cluster], goals[copy.cluster]) for copy in copies}
    moving = [copy for copy in copies if goals[copy.cluster] != updated[copy.cluster].runs and not copy.skipped]
    running = [copy for copy in moving if not _is_empty(workload, copy)]
    returning = {name for name, entry in updated.items() if goals[name].same_content(entry.good)}
    if workload.strategy == ROLLING and len(copies) > 1 and any(copy.pods.existing for copy in copies):
        updated = {copy.cluster: _with_grant_in_use(workload, copy, updated[copy.cluster]) for copy in copies}
        grants = grants_for(workload, copies, updated, {copy.cluster for copy in running}, returning)
        updated = {name: replace(entry, grant=grants.get(name, entry.grant)) for name, entry in updated.items()}
        running = [copy for copy in running if copy.cluster in grants]
    else:
        updated = {name: replace(entry, grant=None) for name, entry in updated.items()}
    for current in running:
        if current.cluster not in returning:
            updated[current.cluster] = _drained(current, updated[current.cluster], now)
    starting = [copy for copy in running if not drain_seconds_left(copy, updated[copy.cluster], now)]
    if workload.strategy == RECREATE and len(copies) > 1:
        starting = _stop_first(starting, updated) if len(starting) == len(running) else []
    if _may_fill_empty(workload, copies, updated, moving):
        starting += [copy for copy in moving if _is_empty(workload, copy)]
    for current in starting:
        entry, goal = updated[current.cluster], goals[current.cluster]
        state = State.UPDATING if goal == current.target else State.REVERTING
        updated[current.cluster] = replace(entry.with_versions(runs=goal), step=entry.step + 1, state=state)
    return {copy.cluster: _with_idle_state(copy, updated[copy.cluster]) for copy in copies}


def drain_seconds_left(copy: Copy, entry: ClusterRollout, now: dt.datetime) -> float:
    if entry.state != State.DRAINING:
        return 0.0
    # Stored times are rounded down to seconds.
    return max(0.0, (copy.stage.drain_seconds or 0) + 1 - (now - parse_time(entry.since)).total_seconds())


def _without_stale_turn(entry: ClusterRollout, goal: Version) -> ClusterRollout:
    """Cancel the preparations of a cluster that is no longer meant to change."""
    if goal != entry.runs:
        return entry
    if entry.state == State.STOPPING:
        return replace(entry, state=State.UPDATING, step=entry.step + 1)
    return replace(entry, state=State.WAITING, grant=None, since="") if entry.state == State.DRAINING else entry


def _with_grant_in_use(workload: Workload, copy: Copy, entry: ClusterRollout) -> ClusterRollout:
    """A cluster that began its update while it was the only one has the whole budget, which it must now share."""
    replacing = copy.pods.existing > copy.pods.updated or (copy.pods.existing and not copy.confirms(entry))
    if entry.grant is None and entry.state in (State.UPDATING, State.REVERTING) and replacing and not copy.skipped:
        return replace(entry, grant=workload.budget)
    return entry


def _is_empty(workload: Workload, copy: Copy) -> bool:
    """Return whether an update replaces no Pods in the cluster, so that it needs no budget."""
    return bool(workload.strategy) and (copy.absent or not (copy.pods.wanted or copy.pods.existing))


def _may_fill_empty(workload: Workload, copies: Sequence[Copy], entries: Entries, moving: Sequence[Copy]) -> bool:
    """Clusters without Pods may get some by failover, so they wait until another cluster has proven the revision."""
    others = [(copy, entries[copy.cluster]) for copy in copies if not _is_empty(workload, copy) and not copy.skipped]
    names = {copy.cluster for copy in moving}
    busy = [entry for copy, entry in others if copy.cluster in names or entry.state == State.UPDATING]
    proven = any(entry.state == State.UPDATED and entry.runs == copy.target for copy, entry in others)
    return not busy or proven or workload.strategy == ON_DELETE or not any(copy.pods.existing for copy in copies)


def _drained(copy: Copy, entry: ClusterRollout, now: dt.datetime) -> ClusterRollout:
    if copy.stage.drain_seconds is None or entry.since or entry.state not in (State.WAITING, State.UPDATED):
        return entry
    return replace(entry, state=State.DRAINING, since=format_time(now))


def _stop_first(starting: Sequence[Copy], entries: Entries) -> list[Copy]:
    """Stop the Pods in all these clusters, and return the clusters once no Pod is left in any of them."""
    busy = [copy for copy in starting if copy.pods.existing or copy.pods.terminating]
    if not busy and all(entries[copy.cluster].state != State.STOPPING for copy in starting):
        return list(starting)
    for current in starting:
        if (entry := entries[current.cluster]).state != State.STOPPING:
            entries[current.cluster] = replace(entry, state=State.STOPPING, step=entry.step + 1)
    return list(starting) if not busy and all(copy.confirms(entries[copy.cluster]) for copy in starting) else []


def _with_idle_state(copy: Copy, entry: ClusterRollout) -> ClusterRollout:
    if entry.state not in (State.UPDATED, State.WAITING):
        return entry
    return replace(entry, state=State.UPDATED if entry.runs == copy.target else State.WAITING)
