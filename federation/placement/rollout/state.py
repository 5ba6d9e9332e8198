"""The state of a rollout, as it is stored in `Placement.spec.rollout`. Pure."""

from collections.abc import Mapping

from msgspec import field
from msgspec.structs import asdict, replace

from federation.api.stored import Stored
from federation.placement.rollout.phases import Phase, State, Trigger, next_phase

MAX_MESSAGE = 2048


class Version(Stored, frozen=True):
    """What one cluster runs."""

    revision: str = ""
    patch: str = ""
    """A JSON patch with the effect of the cluster's overrides on the revision's Pod template."""
    partition: int = 0
    """For a StatefulSet: the partition of the whole set."""
    overrides: str | None = None
    """For other kinds: see override_patches.py. None if it is not recorded, so that the current overrides apply."""

    def same_content(self, other: "Version") -> bool:
        return (self.revision, self.patch, self.overrides) == (other.revision, other.patch, other.overrides)


class Budget(Stored, frozen=True):
    """A number of Pods that may be unavailable, and a number that may run in addition."""

    unavailable: int = field(name="maxUnavailable")
    surge: int = field(name="maxSurge")

    def __bool__(self) -> bool:
        return bool(self.unavailable or self.surge)


NO_BUDGET = Budget(0, 0)


class Revision(Stored, frozen=True):
    name: str
    content: str = ""
    """JSON. It is empty for ConfigMaps and Secrets, which have snapshots."""


class ClusterRollout(Stored, frozen=True):
    """One cluster's part in a rollout. Its versions are read as `runs` and `good`, and set by `with_versions`."""

    cluster: str = field(name="name")
    revision: str = ""
    patch: str = ""
    partition: int = 0
    overrides: str | None = None
    last_good: Version | None = None
    step: int = field(default_factory=lambda: 1)
    """Counts the changes that the cluster must confirm. Its report repeats the number."""
    state: State = field(default_factory=lambda: State.UPDATED)
    stage: str = ""
    grant: Budget | None = None
    """The cluster's part of the workload's budget, from the start of its update until its Pods are ready."""
    since: str = ""
    """When the cluster began to drain. RFC 3339."""
    traffic: int | None = field(default=None, name="trafficPercent")
    """The cluster's percentage of DNS answers, if the rollout limits it."""
    settings: str = ""
    """A JSON merge patch for the spec of the cluster's copy."""

    @property
    def runs(self) -> Version:
        return Version(self.revision, self.patch, self.partition, self.overrides)

    @property
    def good(self) -> Version:
        """What the cluster ran after the last complete rollout."""
        return self.last_good or self.runs

    def with_versions(self, *, runs: Version | None = None, good: Version | None = None) -> "ClusterRollout":
        runs, good = runs or self.runs, good or self.good
        last_good = None if good == runs else good
        return replace(self, **asdict(runs), last_good=last_good)


class Rollout(Stored, frozen=True):
    clusters: tuple[ClusterRollout, ...] = ()
    revisions: tuple[Revision, ...] = ()
    """The revisions in use."""
    target: str = ""
    """The revision of the template."""
    stable: str = ""
    """The revision of the last complete rollout."""
    cause: str = ""
    """A hash of everything whose change starts a new rollout."""
    number: int = 0
    """Counts rollouts, so that an approval applies to only one."""
    phase: Phase = field(default_factory=lambda: Phase.COMPLETE)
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
    inherited: int | None = field(default=None, name="inheritedGeneration")
    """A template generation whose partition is passed on unchanged. Translating it would restart Pods."""
    inherited_overrides: str = ""
    """The hash of the overrides that all clusters got without stages. They start no rollout."""
    policy: str = ""
    """The policy that defines the stages."""
    attempt: str = ""
    """With stages: a hash of the revision and the retry annotation. A failure lasts as long as it is the same."""
    failed_with: dict[str, str] = field(default_factory=dict)
    """Hashes of the overrides and the related objects with which the revision failed."""
    skipped_stages: tuple[str, ...] = ()
    """The stages that were passed without updating a cluster."""
    emptied: tuple[str, ...] = ()
    """The clusters that have lost their replicas, and that their stage waits for."""
    proven: tuple[str, ...] = ()
    """With stages: hashes of the revision and the overrides of the last two complete rollouts, oldest first."""

    @property
    def contents(self) -> dict[str, str]:
        """The JSON content of each revision by name."""
        return {revision.name: revision.content for revision in self.revisions}

    @property
    def snapshots(self) -> set[str]:
        """For a ConfigMap or Secret: the revisions and the patches in use."""
        versions = (version for entry in self.clusters for version in (entry.runs, entry.good))
        return {*self.contents, *(version.overrides for version in versions if version.overrides)}

    def with_contents(self, contents: Mapping[str, str]) -> "Rollout":
        return replace(self, revisions=tuple(Revision(name, text) for name, text in sorted(contents.items())))

    def of(self, cluster: str) -> ClusterRollout | None:
        return next((entry for entry in self.clusters if entry.cluster == cluster), None)

    def after(self, trigger: Trigger, message: str = "") -> "Rollout":
        """Return the rollout in its next phase. Nothing else changes the phase."""
        return replace(self, phase=next_phase(self.phase, trigger), message=message[:MAX_MESSAGE])
