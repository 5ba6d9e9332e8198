"""The state of a rollout, and its stored form in `Placement.spec.rollout`. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from cluster.machinery.objects import Object

COMPLETE, PROGRESSING, SOAKING, AWAITING_APPROVAL = "Complete", "Progressing", "Soaking", "AwaitingApproval"
PAUSED, HALTED, ROLLED_BACK = "Paused", "Halted", "RolledBack"
"""Phases of a rollout."""
FAILED_PHASES = frozenset({HALTED, ROLLED_BACK})
UPDATED, WAITING, DRAINING, STOPPING, UPDATING = "Updated", "Waiting", "Draining", "Stopping", "Updating"
REVERTING = "Reverting"
"""States of one cluster in a rollout."""


@dataclass(frozen=True, slots=True)
class Version:
    """What one cluster runs."""

    revision: str = ""
    patch: str = ""
    """A JSON patch with the effect of the cluster's overrides on the revision's Pod template."""
    partition: int = 0
    """For a StatefulSet: the partition of the whole set."""

    def same_content(self, other: "Version") -> bool:
        return (self.revision, self.patch) == (other.revision, other.patch)


@dataclass(frozen=True, slots=True)
class Budget:
    """A number of Pods that may be unavailable, and a number that may run in addition."""

    unavailable: int = 0
    surge: int = 0

    def __bool__(self) -> bool:
        return bool(self.unavailable or self.surge)


@dataclass(frozen=True, slots=True)
class ClusterRollout:
    """One cluster's part in a rollout."""

    cluster: str
    runs: Version = Version()
    good: Version = Version()
    """What the cluster ran after the last complete rollout."""
    step: int = 1
    """Counts the changes that the cluster must confirm. Its report repeats the number."""
    state: str = UPDATED
    stage: str = ""
    grant: Budget | None = None
    """The cluster's part of the workload's budget, from the start of its update until its Pods are ready."""
    since: str = ""
    """When the cluster began to drain. RFC 3339."""
    traffic: int | None = None
    """The cluster's percentage of DNS answers, if the rollout limits it."""
    settings: str = ""
    """A JSON merge patch for the spec of the cluster's copy."""


@dataclass(frozen=True, slots=True)
class Rollout:
    clusters: tuple[ClusterRollout, ...] = ()
    revisions: Mapping[str, str] = field(default_factory=dict)
    """The JSON content of each revision in use. It is empty for ConfigMaps and Secrets, which have snapshots."""
    target: str = ""
    """The revision of the template."""
    stable: str = ""
    """The revision of the last complete rollout."""
    cause: str = ""
    """A hash of everything whose change starts a new rollout."""
    number: int = 0
    """Counts rollouts, so that an approval applies to only one."""
    phase: str = COMPLETE
    message: str = ""
    stages: tuple[str, ...] = ()
    stage: str = ""
    """The current stage."""
    approved: bool = False
    """Whether the current stage may start."""
    since: str = ""
    """When the deadline of the current stage began to run, or when the rollout failed. RFC 3339."""
    ready_since: str = ""
    """When the current stage began to soak. RFC 3339."""
    inherited: int | None = None
    """A template generation whose partition is passed on unchanged, because an earlier release placed it so."""

    def of(self, cluster: str) -> ClusterRollout | None:
        return next((entry for entry in self.clusters if entry.cluster == cluster), None)


def rollout_of(fields: Object | None) -> Rollout | None:
    """Parse a Placement's `spec.rollout`."""
    if not fields:
        return None
    return Rollout(
        clusters=tuple(_cluster_of(entry) for entry in fields.get("clusters") or ()),
        revisions={revision["name"]: revision.get("content") or "" for revision in fields.get("revisions") or ()},
        target=fields.get("target") or "",
        stable=fields.get("stable") or "",
        cause=fields.get("cause") or "",
        number=fields.get("number") or 0,
        phase=fields.get("phase") or COMPLETE,
        message=fields.get("message") or "",
        stages=tuple(fields.get("stages") or ()),
        stage=fields.get("stage") or "",
        approved=bool(fields.get("approved")),
        since=fields.get("since") or "",
        ready_since=fields.get("readySince") or "",
        inherited=fields.get("inheritedGeneration"),
    )


def stored_form(rollout: Rollout) -> Object:
    """Build a Placement's `spec.rollout`, omitting empty fields."""
    return _without_empty(
        clusters=[_stored_cluster(entry) for entry in rollout.clusters],
        revisions=[_without_empty(name=name, content=text) for name, text in sorted(rollout.revisions.items())],
        target=rollout.target,
        stable=rollout.stable,
        cause=rollout.cause,
        number=rollout.number,
        phase=rollout.phase,
        message=rollout.message,
        stages=list(rollout.stages),
        stage=rollout.stage,
        approved=rollout.approved,
        since=rollout.since,
        readySince=rollout.ready_since,
        inheritedGeneration=rollout.inherited,
    )


def _cluster_of(fields: Object) -> ClusterRollout:
    runs, grant = _version_of(fields), fields.get("grant")
    return ClusterRollout(
        cluster=fields["name"],
        runs=runs,
        good=_version_of(fields["lastGood"]) if "lastGood" in fields else runs,
        step=fields.get("step") or 1,
        state=fields.get("state") or UPDATED,
        stage=fields.get("stage") or "",
        grant=Budget(grant["maxUnavailable"], grant["maxSurge"]) if grant else None,
        since=fields.get("since") or "",
        traffic=fields.get("trafficPercent"),
        settings=fields.get("settings") or "",
    )


def _stored_cluster(entry: ClusterRollout) -> Object:
    stored = _stored_version(entry.runs) | _without_empty(
        name=entry.cluster,
        step=entry.step,
        state=entry.state,
        stage=entry.stage,
        since=entry.since,
        settings=entry.settings,
    )
    if entry.good != entry.runs:
        stored["lastGood"] = _stored_version(entry.good)
    if entry.grant is not None:
        stored["grant"] = {"maxUnavailable": entry.grant.unavailable, "maxSurge": entry.grant.surge}
    if entry.traffic is not None:
        stored["trafficPercent"] = entry.traffic
    return stored


def _version_of(fields: Object) -> Version:
    return Version(fields.get("revision") or "", fields.get("patch") or "", fields.get("partition") or 0)


def _stored_version(version: Version) -> Object:
    return _without_empty(revision=version.revision, patch=version.patch, partition=version.partition)


def _without_empty(**fields: object) -> Object:
    return {name: value for name, value in fields.items() if value}
