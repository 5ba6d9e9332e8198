"""Corrects a Placement's record of the past to what the members run. The next decision starts from there. Pure."""

import datetime as dt
from collections.abc import Collection

from msgspec.structs import replace

from cluster.machinery.timestamps import format_time
from federation.api.records.state import DataState
from federation.applications.decisions.transitions import recovered
from federation.controllers.placement.recovery.request import Request, Revisions, Running
from federation.placement.record import NOT_SELECTED, Record, Tombstone, assignment_of
from federation.placement.rollout.phases import FAILED_PHASES, State
from federation.placement.rollout.state import NO_BUDGET, ClusterRollout, Rollout
from federation.placement.volumes.homes import whole
from federation.placement.volumes.running import running_homes


def starting_point(record: Record, request: Request, now: dt.datetime) -> Record:
    """Return the record with the copies and revisions of the request. `record` is of the request's template."""
    clusters = tuple(map(assignment_of, request.clusters))
    known = {*request.held, *(assignment.cluster for assignment in clusters)}
    evicting = [
        eviction
        for eviction in record.evicting
        if eviction.cluster not in known or eviction.cluster in request.evicting
    ]
    tombstones = [tombstone for tombstone in record.tombstones if tombstone.cluster not in request.held]
    # Since the survey, the object may have been assigned to a member that is not held.
    others = {assignment.cluster for assignment in record.clusters} - known
    tombstones += [Tombstone(name, record.uid, NOT_SELECTED, format_time(now)) for name in sorted(others)]
    rollout = record.rollout
    if rollout is not None and request.revisions is not None:
        rollout = _from_running(rollout, request.revisions, request.held)
    is_unmoved = clusters == record.clusters
    running, follows = {assignment.cluster for assignment in clusters}, record.follows
    if follows is not None and running - {follows.cluster, *(follows.replicas or ())}:
        follows = replace(follows, cluster="")
    corrected = replace(
        record,
        follows=follows,
        clusters=clusters,
        evicting=tuple(evicting),
        tombstones=tuple(tombstones),
        displaced=record.displaced if is_unmoved else (),
        move=record.move if is_unmoved else None,
        rollout=rollout,
    )
    if record.volumes is None or is_unmoved or not record.volumes.claims:
        return corrected
    homes = running_homes(replace(corrected, tombstones=()), {home.cluster: home.uid for home in record.volumes.homes})
    has_ordinals = any(claim.endswith("*") for claim in record.volumes.claims)
    homes = (homes if has_ordinals else whole(homes)) or record.volumes.homes
    return replace(corrected, volumes=replace(record.volumes, homes=homes))


def corrected_state(state: DataState, request: Request, now: dt.datetime) -> DataState:
    """Return the state of a BackupSchedule's data with the clusters and the generations of the request."""
    running = sorted(assignment_of(fields).cluster for fields in request.clusters)
    return recovered(state, {name: request.generations.get(name) for name in running}, request.held, now)


def _from_running(rollout: Rollout, revisions: Revisions, held: Collection[str]) -> Rollout:
    """Keep a rollout that explains what runs. Any other begins again, unless its target has failed."""
    stored = {entry.cluster: entry for entry in rollout.clusters}
    if all(
        name in stored and stored[name].runs.same_content(running.runs) for name, running in revisions.clusters.items()
    ):
        return rollout
    entries = {name: entry for name, entry in stored.items() if name not in held}
    entries |= {name: _entry(name, running, stored.get(name)) for name, running in revisions.clusters.items()}
    is_everywhere = revisions.target == revisions.stable  # then it has been retried with success
    return replace(
        rollout.with_contents(revisions.contents | rollout.contents),
        clusters=tuple(entries[name] for name in sorted(entries)),
        stable=revisions.stable,
        cause=rollout.cause if rollout.phase in FAILED_PHASES and not is_everywhere else "",
        attempt="" if is_everywhere else rollout.attempt,
    )


def _entry(cluster: str, running: Running, stored: ClusterRollout | None) -> ClusterRollout:
    """Return an entry with a new step, so that no earlier report confirms it. An empty grant asks for a new one."""
    return ClusterRollout(
        cluster=cluster,
        step=stored.step + 1 if stored is not None else 1,
        state=State.UPDATING if running.is_updating else State.UPDATED,
        grant=NO_BUDGET if running.is_updating else None,
    ).with_versions(runs=running.runs, good=running.good)
