"""The input and output types of the planner."""

from collections.abc import Mapping
from dataclasses import dataclass, field

import msgspec

from federation.api.stored import Stored
from federation.placement.members import NO_DEMAND, Demand
from federation.placement.roles.role import NO_ROLE, Role
from federation.placement.volumes.homes import Volumes


class Assignment(Stored, frozen=True):
    """One cluster's share of an object. The fields match Placement.spec.clusters[]."""

    cluster: str = msgspec.field(name="name")
    replicas: int | None = None
    """None if the kind has no replicas or an autoscaler sets them. For a Job, parallelism; for an HPA, maxReplicas."""
    completions: int | None = None
    ordinal_start: int | None = None
    why: str = ""
    minimum: int | None = msgspec.field(default=None, name="minReplicas")
    """For an autoscaler: minReplicas."""
    hard: dict[str, str] = msgspec.field(default_factory=dict)
    """For a ResourceQuota: the cluster's share of each limit, by resource name."""
    surge: int = 0
    """Extra replicas that are kept until their replacements in other clusters are ready."""
    initial: int | None = msgspec.field(default=None, name="initialReplicas")
    """For an autoscaled workload: the initial replicas in the cluster."""
    scaled: int | None = msgspec.field(default=None, name="scaledReplicas")
    """For an autoscaled workload: the latest decision of the cluster's autoscaler, or None if it has made none."""
    least: int | None = msgspec.field(default=None, name="leastReplicas")
    """For an autoscaled workload: the count to scale up to before the copies that it replaces are deleted."""

    @property
    def running(self) -> int | None:
        """The replicas that the cluster should run now, including surge."""
        return None if self.replicas is None else self.replicas + self.surge


@dataclass(frozen=True, slots=True)
class Eviction:
    """A cluster that must give up its copy. The copy stays until its replacement is ready."""

    cluster: str
    replicas: int | None
    reason: str
    """ClusterLost, ClusterTainted, ClusterLeaving, PodsNotReady or NotSelected."""


class Displaced(Stored, frozen=True):
    """The assignment of a lost member, kept for failback. Matches Placement.spec.displaced[]."""

    cluster: str
    replicas: int = msgspec.field(default_factory=lambda: 0)
    ordinal_start: int | None = None


@dataclass(frozen=True, slots=True)
class OldCopy:
    """A cluster's copy of a Job part that has since been reassigned to another cluster."""

    cluster: str
    completions: int | None
    going: bool = False
    """The copy is being deleted."""

    def fits(self, part: Assignment) -> bool:
        """Return whether the copy can serve as that part. A copy's completions are immutable."""
        return not self.going and self.completions == part.completions


@dataclass(frozen=True, slots=True)
class PlanInput:
    """The planner's inputs about an object other than its template. All fields are optional."""

    held: tuple[Assignment, ...] = ()
    """The previous plan's assignments, which members are assumed to have."""
    running: Mapping[str, int] = field(default_factory=dict)
    """Replicas that each cluster runs beyond its assignment. They use capacity until their replacements are ready."""
    limits: Mapping[str, int] = field(default_factory=dict)
    """The maximum replicas that each cluster can run, inferred from its unschedulable Pods."""
    barred: Mapping[str, str] = field(default_factory=dict)
    """Members that must not have the object, with the reason. An existing copy is removed."""
    unable: Mapping[str, str] = field(default_factory=dict)
    """Like `barred`, except that an existing copy stays if no other member can take it."""
    lost: frozenset[str] = frozenset()
    """Members to evict because they have been Unreachable beyond the toleration. Empty during isolation."""
    together: frozenset[str] | None = None
    """Members that run other workloads of its affinity group. None if there are none or no rule applies."""
    apart: frozenset[str] = frozenset()
    """Members that run workloads with which it must not share a cluster."""
    unready: frozenset[str] = frozenset()
    """Healthy members where its Pods have been unready for longer than tolerated."""
    displaced: tuple[Displaced, ...] = ()
    """The `displaced` entries of the previous plan."""
    fresh: bool = False
    """A rebalance was requested: running replicas may move, and the first group is preferred again."""
    finished: frozenset[str] = frozenset()
    """Members that have completed their part of a Job. That part stays complete even if they are lost."""
    old_copies: tuple[OldCopy, ...] = ()
    """For a Job: copies of reassigned parts that still exist."""
    autoscaled: bool = False
    """A HorizontalPodAutoscaler template targets the object, so members set their own replica counts."""
    role: Role = NO_ROLE
    nodes_overridden: bool = False
    """Overrides change the Pod's node selection or requests, so the template does not show which nodes fit."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The assignments, and the reasons why other clusters were not selected."""

    assignments: tuple[Assignment, ...] = ()
    """Sorted by cluster name."""
    evictions: tuple[Eviction, ...] = ()
    displaced: tuple[Displaced, ...] = ()
    passed_over: Mapping[str, str] = field(default_factory=dict)
    """A user-facing reason for each cluster that gets nothing."""
    unplaced: int = 0
    """Replicas for which no eligible cluster has capacity."""
    fault: str = ""
    """Why nothing was changed: an invalid policy or annotation, or unsatisfiable spread constraints."""
    policy: str = ""
    demand: Demand = NO_DEMAND
    """The requests of one replica, for `Member.less`."""
    volumes: Volumes | None = None


EMPTY_INPUT = PlanInput()
