"""The typed form of a Placement's spec, Record. Pure. Only the placement controller creates one."""

import hashlib
from collections.abc import Iterator, Sequence

import msgspec
import orjson

from cluster.machinery.objects import Object
from federation.api.records.placed_data import PlacedData
from federation.api.records.state import Following
from federation.api.refs import Ref
from federation.api.stored import Stored
from federation.placement.kind_rules import NO_PATHS, KindPaths, Switch, path_of, text_of
from federation.placement.plans import Assignment, Displaced
from federation.placement.rollout.state import Rollout
from federation.placement.volumes.homes import Volumes

BACKGROUND, FOREGROUND, ORPHAN = "Background", "Foreground", "Orphan"
"""Deletion propagation of a tombstone. With Orphan, the copy stays in the member as an unmanaged object."""
DELETED, MISSING, NOT_SELECTED, EVICTED = "Deleted", "Missing", "NotSelected", "Evicted"
"""Tombstone reasons. Missing and NotSelected are not observed user requests and count for the deletion guard."""
RETAINED_DATA = "/retained"
"""Follows a deleted Namespace's UID in the tombstone for a cluster that it had left, where claims may have stayed."""
IN_USE = "InUse"
"""The eviction reason of a deleted object that an earlier revision of a workload needs."""
NOT_READY = "it is not ready"
"""Prefix of the reason that select.py gives for a member that is not ready."""
OVERWRITE, DELETE = "Overwrite", "Delete"
"""The conflict resolution and the deletion policy that are not the defaults."""
MAX_REASON, MAX_FAULT = 1024, 4096
"""The lengths that the schema allows."""
_MAX_LISTED = 5
"""Maximum number of clusters listed in one line."""


class Tombstone(Stored, frozen=True):
    """A copy whose deletion has not been confirmed yet."""

    cluster: str
    uid: str = ""
    """UID of the copy's template."""
    why: str = msgspec.field(default_factory=lambda: MISSING)
    since: str = ""
    """RFC 3339."""
    propagation: str = msgspec.field(default_factory=lambda: BACKGROUND)
    is_kept: bool = False
    """The deletion can be undone, so the volumes must outlast their claims."""
    unmerged_since: str | None = None
    """Set for a BackupSchedule whose claims may have writes that the application lacks. Empty for an unknown time."""


class Evicting(Stored, frozen=True):
    """A copy that is kept until its replacement is ready."""

    cluster: str = msgspec.field(name="name")
    replicas: int | None = None
    since: str = ""
    """RFC 3339."""
    reason: str = ""
    """The reason from plans.Eviction."""
    completions: int | None = None
    """For a Job: the completions of this copy."""
    ordinal_start: int | None = None
    used_by: str = ""
    """For a deleted object: the workload that still needs it."""


class PlannedRange(Stored, frozen=True):
    """The ordinals that a cluster has at the end of a move."""

    cluster: str
    replicas: int
    start: int = msgspec.field(name="ordinalStart")


class Move(Stored, frozen=True):
    """An unfinished move of StatefulSet Pods."""

    clusters: tuple[PlannedRange, ...]
    ordinal: int | None = None
    """The Pod that moves now."""
    message: str = ""
    deadline: str = ""
    """When Pods in clusters that the namespace does not allow stop waiting for their turn. RFC 3339."""


class LeftVolumes(Stored, frozen=True):
    """StatefulSet volumes in a cluster where their Pods no longer run."""

    cluster: str
    start: int = msgspec.field(name="ordinalStart")
    """The first ordinal."""
    replicas: int
    since: str
    """RFC 3339."""
    deleted: bool = False
    """Whether the persistentVolumeClaimRetentionPolicy deletes them."""


class KeptReplicas(Stored, frozen=True):
    """A replica count that the federation wrote to a template after its autoscaler was deleted."""

    replicas: int
    before: int
    """The template's previous replica count."""
    since: str
    """RFC 3339."""


class PlacedTemplate(Stored, frozen=True):
    """The resource template that a Placement was planned for."""

    api_version: str
    kind: str
    name: str
    namespace: str = ""
    uid: str = ""
    generation: int | None = None

    @classmethod
    def of(cls, ref: Ref, api_version: str, uid: str = "", generation: int | None = None) -> "PlacedTemplate":
        return cls(api_version, ref.kind, ref.name, ref.namespace, uid, generation)


class PassedOver(Stored, frozen=True):
    """A member that gets nothing."""

    cluster: str
    why: str = ""


class RulePaths(Stored, frozen=True):
    """A KindRule's paths for replicas and member-owned fields, as text, and its way to stop the Pods."""

    replicas: str = ""
    member_owned: tuple[str, ...] = ()
    stop: Switch | None = None

    @classmethod
    def of(cls, paths: KindPaths) -> "RulePaths | None":
        member_owned = tuple(map(text_of, paths.member_owned))
        return None if paths == NO_PATHS else cls(text_of(paths.replicas), member_owned, paths.stop)

    def parsed(self) -> KindPaths:
        replicas = path_of(self.replicas) if self.replicas else ()
        return KindPaths(replicas, tuple(map(path_of, self.member_owned)), self.stop)


class Record(Stored, frozen=True):
    """A Placement's spec."""

    template: PlacedTemplate
    policy: str = ""
    suspended: bool = False
    conflict_resolution: str = ""
    deletion_policy: str = ""
    overrides_hash: str = ""
    clusters: tuple[Assignment, ...] = ()
    evicting: tuple[Evicting, ...] = ()
    tombstones: tuple[Tombstone, ...] = ()
    displaced: tuple[Displaced, ...] = ()
    passed_over: tuple[PassedOver, ...] = ()
    unplaced: int = 0
    fault: str = ""
    lazy_policy: Object | None = None
    """The spec of the lazy policy at the time of placement. The policy may have changed since."""
    suspended_in: tuple[str, ...] = ()
    """Clusters to which propagation is suspended."""
    stopped_in: tuple[str, ...] = ()
    """Assigned clusters whose copies run no Pods."""
    defaults_version: int = 0
    """The version of the default rules that the object was placed by, so that an upgrade moves nothing."""
    rebalanced: str = ""
    """The last fulfilled rebalance request."""
    rule: RulePaths | None = None
    labels_hash: str = ""
    """Hash of the template's labels when its policy selected it. Empty without a policy."""
    kept_replicas: KeptReplicas | None = None
    left_volumes: tuple[LeftVolumes, ...] = ()
    volumes: Volumes | None = None
    rollout: Rollout | None = None
    move: Move | None = None
    data: PlacedData | None = None
    follows: Following | None = None

    @property
    def uid(self) -> str:
        return self.template.uid

    @property
    def generation(self) -> int | None:
        return self.template.generation

    @property
    def data_cluster(self) -> str:
        """The cluster with the data that the object follows or backs up."""
        state = self.data or self.follows
        return state.cluster if state is not None else ""

    @property
    def overwrite(self) -> bool:
        return self.conflict_resolution == OVERWRITE

    @property
    def delete_with_policy(self) -> bool:
        return self.deletion_policy == DELETE

    @property
    def paths(self) -> KindPaths:
        return self.rule.parsed() if self.rule is not None else NO_PATHS

    @property
    def reasons(self) -> dict[str, str]:
        """Why each cluster in `passed_over` gets nothing."""
        return {entry.cluster: entry.why for entry in self.passed_over}

    @property
    def empty(self) -> bool:
        """Whether there are no copies and no pending deletions."""
        return not (self.clusters or self.evicting or self.tombstones)

    @property
    def beyond(self) -> dict[str, int]:
        """The replicas that each cluster keeps temporarily, as surge or while evicting."""
        extra = {assignment.cluster: assignment.surge for assignment in self.clusters if assignment.surge}
        return extra | {eviction.cluster: eviction.replicas for eviction in self.evicting if eviction.replicas}

    def holders(self) -> Iterator[str]:
        """Yield the clusters that have or may still have a copy, possibly with duplicates."""
        yield from (assignment.cluster for assignment in self.clusters)
        yield from (eviction.cluster for eviction in self.evicting)
        yield from (tombstone.cluster for tombstone in self.tombstones)


def record_of(placement: Object) -> Record:
    return msgspec.convert(placement["spec"], Record)


def labels_hash(template: Object) -> str:
    labels = template["metadata"].get("labels") or {}
    return hashlib.blake2b(orjson.dumps(labels, option=orjson.OPT_SORT_KEYS), digest_size=8).hexdigest()


def paths_of(spec: Object) -> KindPaths:
    """Parse the KindRule paths in a Placement's spec."""
    return msgspec.convert(spec["rule"], RulePaths).parsed() if "rule" in spec else NO_PATHS


def assignment_of(fields: Object) -> Assignment:
    """Parse one entry of a Placement's `spec.clusters`."""
    return msgspec.convert(fields, Assignment)


def spec_of(record: Record) -> Object:
    """Return the spec to store, with the summary for table columns."""
    return record.as_json() | ({"where": where(record.clusters)} if record.clusters else {})


def needs_write(old: Record, new: Record) -> bool:
    """
    Return whether the records differ in anything other than the reason given for a member that is not ready.

    That reason is transient and usually reverts shortly.
    """
    before, after = old.reasons, new.reasons
    changed = [(before[cluster], why) for cluster, why in after.items() if before.get(cluster, why) != why]
    if before.keys() != after.keys() or not all(any(why.startswith(NOT_READY) for why in pair) for pair in changed):
        return True
    return msgspec.structs.replace(new, passed_over=old.passed_over) != old


def where(clusters: Sequence[Assignment]) -> str:
    """Summarize the clusters as `east (2), west (1)`, because a table column shows a single value."""
    named = [
        assignment.cluster if assignment.replicas is None else f"{assignment.cluster} ({assignment.replicas})"
        for assignment in clusters[:_MAX_LISTED]
    ]
    more = len(clusters) - len(named)
    return ", ".join([*named, f"{more} more"] if more else named)
