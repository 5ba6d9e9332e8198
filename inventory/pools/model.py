"""Node pools: named sets of identical workers that Hanse creates and replaces."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

POOL_LABEL = "hanse.io/pool"


@dataclass(frozen=True, kw_only=True, slots=True)
class MachineSettings:
    """What a machine is created from. In a request, an empty value means the default."""

    instance_types: tuple[str, ...] = ()
    """The preferred type, followed by fallbacks."""
    architecture: str = ""
    """amd64 or arm64."""
    image: str = ""
    user: str = ""
    """The image's SSH user."""
    zones: tuple[str, ...] = ()
    spot: bool = False
    disk_gib: int = 0
    """Size of the root disk; 0 for the provider's default."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Autoscaling:
    minimum: int
    maximum: int
    priority: int = 0
    repair: bool = True

    def clamped(self, nodes: int) -> int:
        return max(self.minimum, min(nodes, self.maximum))


@dataclass(frozen=True, kw_only=True, slots=True)
class NodePool:
    name: str
    nodes: int = 1
    """With `autoscaling`, the autoscaler changes it."""
    autoscaling: Autoscaling | None = None
    requested: MachineSettings = MachineSettings()
    machine: MachineSettings = MachineSettings()
    """`requested` with defaults filled in and the image resolved. It is recorded, so a new image replaces nothing."""
    labels: Mapping[str, str] = field(default_factory=dict)
    taints: tuple[str, ...] = ()
    removing: bool = False
    """Whether the pool is deleted together with its last member."""


class MemberState(StrEnum):
    JOINING = "joining"
    """Its machine may not exist yet, or has not yet run a test Pod."""
    READY = "ready"
    LEAVING = "leaving"
    """It may be cordoned or drained."""


@dataclass(frozen=True, kw_only=True, slots=True)
class PoolMember:
    """A host that belongs to a pool."""

    name: str
    pool: str
    slot: int
    """Determines its address, counted down from the end of the subnet."""
    zone: str
    """Its preferred zone; may be empty for a local machine."""
    machine: MachineSettings
    """The pool's settings when the member was created."""
    state: MemberState = MemberState.JOINING
    cause: str = ""
    """Why the autoscaler is adding or removing it; empty if it is ready, or if an operator's command changes it."""


@dataclass(frozen=True, kw_only=True, slots=True)
class NodePools:
    """The desired pools of a cluster and their current members."""

    pools: tuple[NodePool, ...] = ()
    members: tuple[PoolMember, ...] = ()
    """In order of creation."""
    created: int = 0
    """The number of members ever created. Names are never reused, because volumes and certificates refer to them."""

    @property
    def autoscaled(self) -> list[NodePool]:
        return [pool for pool in self.pools if pool.autoscaling]

    def pool(self, name: str) -> NodePool | None:
        return next((pool for pool in self.pools if pool.name == name), None)

    def member(self, name: str) -> PoolMember | None:
        return next((member for member in self.members if member.name == name), None)

    def members_of(self, pool: str) -> list[PoolMember]:
        return [member for member in self.members if member.pool == pool]


NO_POOLS = NodePools()
