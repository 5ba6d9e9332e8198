"""
The inputs and outputs of a node autoscaling decision. Times are seconds since the epoch.

Pools and their members come from the provisioner's record, never from the cluster, where tenants and nodes can write.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from cluster.api.node_pools.autoscaler_status import ScalablePool
from cluster.machinery.objects import Object


class MemberPhase(StrEnum):
    JOINING = "joining"
    READY = "ready"
    LEAVING = "leaving"


@dataclass(frozen=True, kw_only=True, slots=True)
class Member:
    """A machine of a pool. It counts toward the pool's maximum in every phase."""

    name: str
    """The name of its Node."""
    zone: str = ""
    phase: MemberPhase = MemberPhase.READY
    lost: bool = False
    """Whether the provider reports that the machine no longer exists."""
    interrupted: bool = False
    """Whether the provider has announced that it will take the machine back."""
    outdated: bool = False
    """Whether it differs from the machines that the pool creates now."""
    failure: str = ""
    """Why a joining member could not be created or could not join."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Pool:
    """A pool of a fixed size has equal limits."""

    name: str
    minimum: int
    maximum: int
    members: tuple[Member, ...] = ()
    zones: tuple[str, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    """The labels of a new Node, except for its host name and zone."""
    taints: tuple[Object, ...] = ()
    allocatable: Mapping[str, str] = field(default_factory=dict)
    """An estimate of a new Node's resources, used until one has joined. Empty if the machine's size is unknown."""
    revision: str = ""
    """Changes when the pool's machines change, which discards what was learned from its Nodes."""
    priority: int = 0
    """Among the pools that a Pod fits, the highest grows first."""
    spot: bool = False
    repair: bool = True


@dataclass(frozen=True, kw_only=True, slots=True)
class Policy:
    """Durations are in seconds. The defaults for scaling are those of cluster-autoscaler."""

    utilization_threshold: float = 0.5
    unneeded_time: float = 600
    delay_after_add: float = 600
    join_timeout: float = 900
    first_backoff: float = 300
    last_backoff: float = 1800
    not_ready_time: float = 600
    repair_interval: float = 300
    """The least time between two repairs in the cluster."""
    unhealthy_limit: float = 0.33
    """Repairs stop while several nodes, and more than this share of a pool, a zone or the cluster, are not ready."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Addition:
    """Create one machine."""

    pool: str
    zone: str
    reason: str


class Cause(StrEnum):
    UNNEEDED = "unneeded"
    NOT_JOINED = "not-joined"
    NOT_READY = "not-ready"
    LOST = "lost"
    INTERRUPTED = "interrupted"


@dataclass(frozen=True, kw_only=True, slots=True)
class Removal:
    """Delete one machine. A replacement is a separate Addition, if the minimum or a Pod needs one."""

    pool: str
    member: str
    cause: Cause
    reason: str


@dataclass(frozen=True, slots=True)
class Notice:
    """An Event to record about a Pod or a Node."""

    subject: Object
    reason: str
    message: str
    type: str = "Normal"


@dataclass(kw_only=True, slots=True)
class Decision:
    additions: list[Addition] = field(default_factory=list)
    removals: list[Removal] = field(default_factory=list)
    explanations: dict[str, list[str]] = field(default_factory=dict)
    """Sentences about each pool, by its name."""
    notices: list[Notice] = field(default_factory=list)
    scalable: list[ScalablePool] = field(default_factory=list)
