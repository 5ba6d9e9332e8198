"""What a rollout knows about the copy in each cluster. Pure."""

from dataclasses import dataclass

from cluster.machinery.objects import Object
from federation.placement.rollout.revisions import DAEMON_SET
from federation.placement.rollout.stages import LAST_STAGE, Stage
from federation.placement.rollout.state import ClusterRollout, Version
from federation.placement.status.conditions import number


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


def pods_of(kind: tuple[str, str], status: Object | None, wanted: int | None) -> Pods:
    """Read the status of a Deployment, StatefulSet or DaemonSet. Without `wanted`, the member decides the count."""
    if kind == DAEMON_SET:
        fields = ("desiredNumberScheduled", "currentNumberScheduled", "updatedNumberScheduled", "numberAvailable")
        return Pods(*(number(status, field) for field in fields))
    fields = ("replicas", "updatedReplicas", "availableReplicas", "terminatingReplicas")
    return Pods(number(status, "replicas") if wanted is None else wanted, *(number(status, field) for field in fields))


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

    def confirms(self, entry: ClusterRollout) -> bool:
        return self.step in (None, entry.step)

    def partition(self, version: Version) -> int:
        """Return a StatefulSet's partition relative to this cluster's first ordinal."""
        return max(0, version.partition - self.offset)
