"""Pure functions that extract one cluster's part of a Placement."""

from collections.abc import Iterable
from dataclasses import dataclass

import msgspec
from msgspec.structs import replace

from cluster.machinery.objects import Key, Object, key_of
from federation.api.records.state import Restore
from federation.placement.kind_rules import NO_PATHS, KindPaths
from federation.placement.plans import Assignment
from federation.placement.record import assignment_of, paths_of
from federation.placement.rollout.release import NO_RELEASE, Release, release_of
from federation.placement.volumes.patterns import as_fields

APPLIED, PENDING, CONFLICT, FAILED, DELETING, GONE = "Applied", "Pending", "Conflict", "Failed", "Deleting", "Gone"
"""Placement.status.clusters[].state."""
DELETED = "Deleted"
"""Tombstone reason for a template whose deletion was observed, and therefore requested by a user."""


@dataclass(frozen=True, slots=True)
class PendingDeletion:
    """A pending deletion of a copy in one member cluster."""

    uid: str
    """UID of the resource template."""
    propagation: str = "Background"
    why: str = DELETED
    is_kept: bool = False
    """The deletion can be undone, so the volumes must outlast their claims."""
    unmerged_since: str | None = None


@dataclass(frozen=True, slots=True)
class ClusterAssignment:
    """One cluster's part of one Placement."""

    home: Key
    """Key of the Placement, or of the ClusterPlacement if it has no namespace."""
    uid: str
    """UID of the resource template that the plan was computed for."""
    generation: int | None = None
    """Generation of that template, or None if the kind has no generation."""
    assignment: Assignment | None = None
    evicting: bool = False
    """The copy is left unchanged until its replacement is ready."""
    tombstones: tuple[PendingDeletion, ...] = ()
    overwrite: bool = False
    suspended: bool = False
    stopped: bool = False
    paths: KindPaths = NO_PATHS
    """Field paths from the KindRule for the template's kind."""
    release: Release = NO_RELEASE
    """The revision and the budgets that the rollout gives this cluster."""
    origin: str = ""
    """For a BackupSchedule: the origin of the current data's backups."""
    history: Object | None = None
    """For a BackupSchedule: the fields of its spec that relate these backups to earlier ones."""
    is_location_unknown: bool = False
    """For a BackupSchedule: no cluster is known to have the data, so only a restore is written."""
    data_cluster: str = ""
    """The cluster with the data that the object follows or backs up."""
    claims: tuple[str, ...] = ()
    """Patterns of the claims that must exist before the object is created."""
    stale_claims: tuple[str, ...] = ()
    """For a StatefulSet after a failover: the claims whose replicas must not be the first majority."""
    restore: Restore | None = None
    """For a BackupSchedule: the restore that this cluster runs instead."""

    @property
    def empty(self) -> bool:
        return self.assignment is None and not self.evicting and not self.tombstones


def cluster_assignment(placement: Object, cluster: str) -> ClusterAssignment:
    spec = placement["spec"]
    template = spec["template"]
    entry = _entry_for_cluster(spec.get("clusters"), cluster)
    data = spec.get("data") or {}
    restore, follows = data.get("restore") or {}, spec.get("follows") or {}
    is_data_unknown = "data" in spec and "cluster" not in data
    return ClusterAssignment(
        home=key_of(placement),
        uid=template.get("uid") or "",
        generation=template.get("generation"),
        # Drop the explanation, so that a changed message does not trigger a sync.
        assignment=replace(assignment_of(entry), why="") if entry is not None else None,
        evicting=_entry_for_cluster(spec.get("evicting"), cluster) is not None,
        tombstones=tombstones_of(placement, cluster),
        overwrite=spec.get("conflictResolution") == "Overwrite",
        suspended=(is_data_unknown and restore.get("cluster") != cluster)
        or bool(spec.get("suspended"))
        or cluster in (spec.get("suspendedIn") or ()),
        stopped=cluster in (spec.get("stoppedIn") or ()),
        paths=paths_of(spec),
        release=release_of(spec, cluster),
        origin=data.get("origin") or "",
        history=_history_fields(data) if data else None,
        is_location_unknown=is_data_unknown,
        data_cluster=(data or follows).get("cluster") or "",
        claims=() if cluster in (follows.get("replicas") or ()) else tuple(follows.get("claims") or ()),
        stale_claims=tuple(follows.get("staleClaims") or ()) if cluster == follows.get("cluster") else (),
        restore=msgspec.convert(restore, Restore) if restore.get("cluster") == cluster else None,
    )


def _history_fields(data: Object) -> Object:
    given = {name: data[name] for name in ("replaces", "finalBackup") if data.get(name)}
    return {"generation": data.get("generation", 0), **given, **as_fields(data.get("claims") or ())}


def tombstones_of(placement: Object, cluster: str) -> tuple[PendingDeletion, ...]:
    return tuple(
        PendingDeletion(
            tombstone.get("uid") or "",
            tombstone.get("propagation") or "Background",
            tombstone.get("why") or "Missing",
            bool(tombstone.get("isKept")),
            tombstone.get("unmergedSince"),
        )
        for tombstone in placement["spec"].get("tombstones") or ()
        if tombstone["cluster"] == cluster
    )


def clusters_of(placement: Object) -> set[str]:
    """Return every cluster that is assigned, evicting or has a tombstone in the Placement."""
    spec = placement["spec"]
    named = {entry["name"] for part in ("clusters", "evicting") for entry in spec.get(part) or ()}
    return named | {tombstone["cluster"] for tombstone in spec.get("tombstones") or ()}


def references_cluster(placement: Object, cluster: str) -> bool:
    """Return whether the cluster is in `clusters_of`, without building the set."""
    spec = placement["spec"]
    return (
        _entry_for_cluster(spec.get("clusters"), cluster) is not None
        or _entry_for_cluster(spec.get("evicting"), cluster) is not None
        or any(tombstone["cluster"] == cluster for tombstone in spec.get("tombstones") or ())
    )


def _entry_for_cluster(items: Iterable[Object] | None, cluster: str) -> Object | None:
    for item in items or ():
        if item["name"] == cluster:
            return item
    return None
