"""
Moves each cluster towards the version that it should run, when its turn has come. Pure.

    Waiting -> Draining (if its stage drains) -> Stopping (with the Recreate strategy) -> Updating -> Updated
"""

import datetime as dt
from collections.abc import Mapping, Sequence
from dataclasses import replace

from cluster.machinery.timestamps import format_time, parse_time
from federation.placement.rollout.budgets import ON_DELETE, RECREATE, ROLLING, Workload, grants_for
from federation.placement.rollout.copies import Copy
from federation.placement.rollout.state import (
    DRAINING,
    REVERTING,
    STOPPING,
    UPDATED,
    UPDATING,
    WAITING,
    ClusterRollout,
    Version,
)

Entries = dict[str, ClusterRollout]


def settled(workload: Workload, copy: Copy, entry: ClusterRollout) -> ClusterRollout:
    """End a cluster's update and return its grant once it has replaced its Pods and they are available."""
    if entry.state not in (UPDATING, REVERTING) or copy.lost or not copy.confirms(entry):
        return entry
    pods = copy.pods
    if workload.strategy in (ROLLING, RECREATE):
        replaced = pods.updated >= pods.existing - copy.partition(entry.runs)
        if not replaced or pods.missing or pods.available < pods.existing:
            return entry
    return replace(entry, state=UPDATED, grant=None, since="")


def take_turns(
    workload: Workload, copies: Sequence[Copy], entries: Entries, goals: Mapping[str, Version], now: dt.datetime
) -> Entries:
    """Return the entries after starting the updates that the budget allows. `goals` has a version for each cluster."""
    found = {one.cluster: _without_stale_turn(entries[one.cluster], goals[one.cluster]) for one in copies}
    moving = [one for one in copies if goals[one.cluster] != found[one.cluster].runs and not one.skipped]
    running = [one for one in moving if not _is_empty(workload, one)]
    returning = {name for name, entry in found.items() if goals[name].same_content(entry.good)}
    if workload.strategy == ROLLING and len(copies) > 1 and any(one.pods.existing for one in copies):
        grants = grants_for(workload, copies, found, {one.cluster for one in running}, returning)
        found = {name: replace(entry, grant=grants.get(name, entry.grant)) for name, entry in found.items()}
        running = [one for one in running if one.cluster in grants]
    else:
        found = {name: replace(entry, grant=None) for name, entry in found.items()}
    for one in running:
        if one.cluster not in returning:
            found[one.cluster] = _drained(one, found[one.cluster], now)
    starting = [one for one in running if not drain_seconds_left(one, found[one.cluster], now)]
    if workload.strategy == RECREATE and len(copies) > 1:
        starting = _stop_first(starting, found) if len(starting) == len(running) else []
    if _may_fill_empty(workload, copies, found, moving):
        starting += [one for one in moving if _is_empty(workload, one)]
    for one in starting:
        entry, goal = found[one.cluster], goals[one.cluster]
        state = UPDATING if goal == one.target else REVERTING
        found[one.cluster] = replace(entry, runs=goal, step=entry.step + 1, state=state)
    return {one.cluster: _with_idle_state(one, found[one.cluster]) for one in copies}


def drain_seconds_left(copy: Copy, entry: ClusterRollout, now: dt.datetime) -> float:
    if entry.state != DRAINING:
        return 0.0
    # Stored times are rounded down to seconds.
    return max(0.0, (copy.stage.drain_seconds or 0) + 1 - (now - parse_time(entry.since)).total_seconds())


def _without_stale_turn(entry: ClusterRollout, goal: Version) -> ClusterRollout:
    """Cancel the preparations of a cluster that is no longer meant to change."""
    if goal != entry.runs:
        return entry
    if entry.state == STOPPING:
        return replace(entry, state=UPDATING, step=entry.step + 1)
    return replace(entry, state=WAITING, grant=None, since="") if entry.state == DRAINING else entry


def _is_empty(workload: Workload, copy: Copy) -> bool:
    """Return whether an update replaces no Pods in the cluster, so that it needs no budget."""
    return bool(workload.strategy) and (copy.absent or not (copy.pods.wanted or copy.pods.existing))


def _may_fill_empty(workload: Workload, copies: Sequence[Copy], entries: Entries, moving: Sequence[Copy]) -> bool:
    """Clusters without Pods may get some by failover, so they wait until another cluster has proven the revision."""
    others = [(one, entries[one.cluster]) for one in copies if not _is_empty(workload, one) and not one.skipped]
    names = {one.cluster for one in moving}
    busy = [entry for one, entry in others if one.cluster in names or entry.state == UPDATING]
    proven = any(entry.state == UPDATED and entry.runs == one.target for one, entry in others)
    return not busy or proven or workload.strategy == ON_DELETE or not any(one.pods.existing for one in copies)


def _drained(copy: Copy, entry: ClusterRollout, now: dt.datetime) -> ClusterRollout:
    if copy.stage.drain_seconds is None or entry.since or entry.state not in (WAITING, UPDATED):
        return entry
    return replace(entry, state=DRAINING, since=format_time(now))


def _stop_first(starting: Sequence[Copy], entries: Entries) -> list[Copy]:
    """Stop the Pods in all these clusters, and return the clusters once no Pod is left in any of them."""
    busy = [one for one in starting if one.pods.existing or one.pods.terminating]
    if not busy and all(entries[one.cluster].state != STOPPING for one in starting):
        return list(starting)
    for one in starting:
        if (entry := entries[one.cluster]).state != STOPPING:
            entries[one.cluster] = replace(entry, state=STOPPING, step=entry.step + 1)
    return list(starting) if not busy and all(one.confirms(entries[one.cluster]) for one in starting) else []


def _with_idle_state(copy: Copy, entry: ClusterRollout) -> ClusterRollout:
    if entry.state not in (UPDATED, WAITING):
        return entry
    return replace(entry, state=UPDATED if entry.runs == copy.target else WAITING)
