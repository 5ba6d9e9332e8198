"""What a rollout knows about the copy in each cluster. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass

from federation.placement.rollout.stages import LAST_STAGE, Stage
from federation.placement.rollout.state import ClusterRollout, Version

MAX_NAMED = 5
"""The maximum number of clusters in a message."""


@dataclass(frozen=True, slots=True)
class Pods:
    """The Pod counts of one copy."""

    wanted: int = 0
    existing: int = 0
    updated: int = 0
    available: int = 0
    terminating: int = 0

    @property
    def missing(self) -> int:
        return max(0, self.wanted - self.available)


@dataclass(frozen=True, slots=True, kw_only=True)
class Copy:
    """The copy in one assigned cluster."""

    cluster: str
    target: Version
    """What the template and its overrides currently ask for."""
    stage: Stage = LAST_STAGE
    pods: Pods = Pods()
    offset: int = 0
    """For a StatefulSet: the number of ordinals below this cluster's."""
    step: int | None = None
    """The step that the cluster's status describes, 0 if it is outdated, or None if its agent predates rollouts."""
    healthy: bool = True
    """Whether its Pods, or those of the workloads that use it, are available."""
    lost: bool = False
    suspect: bool = False
    """The cluster misses probes, so that it should not be given a turn."""
    doubted: bool = False
    """The cluster misses probes or has just recovered, so that its Pod counts may be stale."""
    suspended: bool = False
    absent: bool = False
    """The cluster rejected the object and has no copy."""
    problem: str = ""
    """Why the cluster cannot apply the object."""
    failure: str = ""
    """Why its update has failed."""
    blocked_by: str = ""
    """A ConfigMap or Secret that must be updated in the cluster first."""
    awaits: str = ""
    """For a ConfigMap or Secret: a workload that uses it and has yet to be updated in the cluster."""

    @property
    def skipped(self) -> bool:
        """Whether nothing can be written to the cluster, so that the rollout continues without it."""
        return self.lost or self.suspended

    def is_changed(self, entry: ClusterRollout) -> bool:
        """Return whether the rollout brings the cluster something other than its last good revision."""
        return not self.target.same_content(entry.good)

    def confirms(self, entry: ClusterRollout) -> bool:
        return self.step in (None, entry.step)

    def partition(self, version: Version) -> int:
        """Return a StatefulSet's partition relative to this cluster's first ordinal."""
        return max(0, version.partition - self.offset)


def names_of(clusters: Sequence[str]) -> str:
    more = f" and {len(clusters) - MAX_NAMED} more" if len(clusters) > MAX_NAMED else ""
    return ", ".join(clusters[:MAX_NAMED]) + more
