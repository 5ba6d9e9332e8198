"""Converts between a Placement's spec and its typed form, Record. Pure. Only the placement controller creates one."""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgspec
import orjson

from cluster.machinery.objects import Object
from federation.api.refs import Ref
from federation.placement.kind_rules import NO_PATHS, KindPaths, path_of, text_of
from federation.placement.plans import Assignment, Displaced
from federation.placement.rollout.state import Rollout, rollout_of, stored_form
from federation.placement.stored import Stored

BACKGROUND, FOREGROUND, ORPHAN = "Background", "Foreground", "Orphan"
"""Deletion propagation of a tombstone. With Orphan, the copy stays in the member as an unmanaged object."""
DELETED, MISSING, NOT_SELECTED, EVICTED = "Deleted", "Missing", "NotSelected", "Evicted"
"""Tombstone reasons. Missing and NotSelected are not observed user requests and count for the deletion guard."""
IN_USE = "InUse"
"""The eviction reason of a deleted object that an earlier revision of a workload needs."""
NOT_READY = "it is not ready"
"""Prefix of the reason that select.py gives for a member that is not ready."""
_MAX_REASON = 1024
_MAX_LISTED = 5
"""Maximum number of clusters listed in one line."""
_MAX_ERROR = 4096


class Tombstone(Stored, frozen=True):
    """A copy whose deletion has not been confirmed yet."""

    cluster: str
    uid: str = ""
    """UID of the copy's template."""
    why: str = msgspec.field(default_factory=lambda: MISSING)
    since: str = ""
    """RFC 3339."""
    propagation: str = msgspec.field(default_factory=lambda: BACKGROUND)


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


@dataclass(frozen=True, slots=True)
class Record:
    """The typed form of a Placement's spec."""

    api_version: str
    uid: str = ""
    """UID of the resource template."""
    generation: int | None = None
    policy: str = ""
    suspended: bool = False
    overwrite: bool = False
    delete_with_policy: bool = False
    overrides_hash: str = ""
    clusters: tuple[Assignment, ...] = ()
    evicting: tuple[Evicting, ...] = ()
    tombstones: tuple[Tombstone, ...] = ()
    displaced: tuple[Displaced, ...] = ()
    passed_over: Mapping[str, str] = field(default_factory=dict)
    unplaced: int = 0
    fault: str = ""
    lazy_policy: Object | None = None
    """The spec of the lazy policy at the time of placement. The policy may have changed since."""
    suspended_in: tuple[str, ...] = ()
    """Clusters to which propagation is suspended."""
    defaults_version: int = 0
    """The version of the default rules that the object was placed by, so that an upgrade moves nothing."""
    rebalanced: str = ""
    """The last fulfilled rebalance request."""
    paths: KindPaths = NO_PATHS
    """The KindRule's paths for replicas and member-owned fields."""
    labels_hash: str = ""
    """Hash of the template's labels when its policy selected it. Empty without a policy."""
    kept_replicas: KeptReplicas | None = None
    left_volumes: tuple[LeftVolumes, ...] = ()
    rollout: Rollout | None = None
    move: Move | None = None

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
    spec = placement["spec"]
    template, kept = spec["template"], spec.get("keptReplicas")
    return Record(
        api_version=template["apiVersion"],
        uid=template.get("uid") or "",
        generation=template.get("generation"),
        policy=spec.get("policy") or "",
        labels_hash=spec.get("labelsHash") or "",
        suspended=bool(spec.get("suspended")),
        suspended_in=tuple(spec.get("suspendedIn") or ()),
        overwrite=spec.get("conflictResolution") == "Overwrite",
        delete_with_policy=spec.get("deletionPolicy") == "Delete",
        overrides_hash=spec.get("overridesHash") or "",
        clusters=tuple(assignment_of(entry) for entry in spec.get("clusters") or ()),
        evicting=msgspec.convert(spec.get("evicting") or (), tuple[Evicting, ...]),
        tombstones=msgspec.convert(spec.get("tombstones") or (), tuple[Tombstone, ...]),
        displaced=msgspec.convert(spec.get("displaced") or (), tuple[Displaced, ...]),
        passed_over={entry["cluster"]: entry.get("why") or "" for entry in spec.get("passedOver") or ()},
        unplaced=spec.get("unplaced") or 0,
        fault=spec.get("fault") or "",
        lazy_policy=spec.get("lazyPolicy"),
        defaults_version=spec.get("defaultsVersion") or 0,
        rebalanced=spec.get("rebalanced") or "",
        paths=paths_of(spec),
        rollout=rollout_of(spec.get("rollout")),
        move=msgspec.convert(spec.get("move"), Move) if spec.get("move") else None,
        kept_replicas=msgspec.convert(kept, KeptReplicas) if kept else None,
        left_volumes=msgspec.convert(spec.get("leftVolumes") or (), tuple[LeftVolumes, ...]),
    )


def labels_hash(template: Object) -> str:
    labels = template["metadata"].get("labels") or {}
    return hashlib.blake2b(orjson.dumps(labels, option=orjson.OPT_SORT_KEYS), digest_size=8).hexdigest()


def paths_of(spec: Object) -> KindPaths:
    """Parse the KindRule paths in a Placement's spec."""
    rule = spec.get("rule") or {}
    replicas = path_of(rule["replicas"]) if rule.get("replicas") else ()
    return KindPaths(replicas, tuple(path_of(text) for text in rule.get("memberOwned") or ()))


def assignment_of(fields: Object) -> Assignment:
    """Parse one entry of a Placement's `spec.clusters`."""
    return Assignment(
        fields["name"],
        fields.get("replicas"),
        fields.get("completions"),
        fields.get("ordinalStart"),
        fields.get("why") or "",
        fields.get("minReplicas"),
        tuple(sorted(fields["hard"].items())) if fields.get("hard") else (),
        fields.get("surge") or 0,
        fields.get("initialReplicas"),
        fields.get("scaledReplicas"),
        fields.get("leastReplicas"),
    )


def spec_of(ref: Ref, record: Record) -> Object:
    """Build the stored spec, omitting empty fields."""
    template = {
        "apiVersion": record.api_version,
        "kind": ref.kind,
        "namespace": ref.namespace or None,
        "name": ref.name,
        "uid": record.uid or None,
        "generation": record.generation,
    }
    spec: dict[str, Any] = {
        "template": _without_empty(template),
        "policy": record.policy,
        "labelsHash": record.labels_hash,
        "suspended": record.suspended,
        "suspendedIn": list(record.suspended_in),
        "conflictResolution": "Overwrite" if record.overwrite else "",
        "deletionPolicy": "Delete" if record.delete_with_policy else "",
        "overridesHash": record.overrides_hash,
        "where": where(record.clusters),
        "clusters": _without_empty_fields(
            {
                "name": assignment.cluster,
                "replicas": assignment.replicas,
                "completions": assignment.completions,
                "ordinalStart": assignment.ordinal_start,
                "minReplicas": assignment.minimum,
                "hard": dict(assignment.hard) or None,
                "surge": assignment.surge or None,
                "initialReplicas": assignment.initial,
                "scaledReplicas": assignment.scaled,
                "leastReplicas": assignment.least,
                "why": assignment.why[:_MAX_REASON] or None,
            }
            for assignment in record.clusters
        ),
        "evicting": [eviction.as_json() for eviction in record.evicting],
        "tombstones": [tombstone.as_json() for tombstone in record.tombstones],
        "displaced": [displaced.as_json() for displaced in record.displaced],
        "passedOver": [
            {"cluster": cluster, "why": why[:_MAX_REASON]} for cluster, why in sorted(record.passed_over.items())
        ],
        "unplaced": record.unplaced,
        "fault": record.fault[:_MAX_ERROR],
        "lazyPolicy": record.lazy_policy,
        "defaultsVersion": record.defaults_version,
        "rebalanced": record.rebalanced,
        "keptReplicas": record.kept_replicas.as_json() if record.kept_replicas is not None else None,
        "leftVolumes": [volumes.as_json() for volumes in record.left_volumes],
        "move": record.move.as_json() if record.move is not None else None,
        "rollout": stored_form(record.rollout) if record.rollout is not None else None,
        "rule": {
            name: value
            for name, value in (
                ("replicas", text_of(record.paths.replicas)),
                ("memberOwned", [text_of(path) for path in record.paths.member_owned]),
            )
            if value
        },
    }
    return {name: value for name, value in spec.items() if value}


def needs_write(old: Record, new: Record) -> bool:
    """
    Return whether the records differ in anything other than the reason given for a member that is not ready.

    That reason is transient and usually reverts shortly.
    """
    reasons = dict(new.passed_over)
    for cluster, why in old.passed_over.items():
        if cluster in reasons and (why.startswith(NOT_READY) or reasons[cluster].startswith(NOT_READY)):
            reasons[cluster] = why
    return replace(new, passed_over=reasons) != old


def where(clusters: Sequence[Assignment]) -> str:
    """Summarize the clusters as `east (2), west (1)`, because a table column shows a single value."""
    named = [
        assignment.cluster if assignment.replicas is None else f"{assignment.cluster} ({assignment.replicas})"
        for assignment in clusters[:_MAX_LISTED]
    ]
    more = len(clusters) - len(named)
    return ", ".join([*named, f"{more} more"] if more else named)


def _without_empty_fields(items: Iterable[Mapping[str, Any]]) -> list[Object]:
    return [_without_empty(item) for item in items]


def _without_empty(item: Mapping[str, Any]) -> Object:
    return {name: value for name, value in item.items() if value is not None and value != ""}
