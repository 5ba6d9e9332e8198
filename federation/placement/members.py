"""The planner's view of a member cluster, derived from its Cluster object. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity, QuantityError
from federation.api.node_fit import NodeConstraints, NodeGroup, future_nodes, groups_of, why_no_node_fits

READY, SUSPECT, UNREACHABLE = "Ready", "Suspect", "Unreachable"


@dataclass(frozen=True, slots=True)
class Demand:
    """The requests of one replica, in millicores and bytes. Each also uses one Pod slot."""

    cpu: int = 0
    memory: int = 0
    devices: Mapping[str, int] = field(default_factory=dict)
    """Extended resources such as GPUs, and huge pages."""
    nodes: NodeConstraints | None = None
    """None if the Pod's nodes are not known, so that only the member's totals count."""

    @property
    def requests(self) -> dict[str, int]:
        amounts = {**self.devices, "cpu": self.cpu, "memory": self.memory, "pods": 1}
        return {name: amount for name, amount in amounts.items() if amount > 0}


NO_DEMAND = Demand()


@dataclass(frozen=True, slots=True)
class Capacity:
    """A member's free capacity, with the nodes that its pools can add. None means unknown, and counts as unlimited."""

    pods: int | None = None
    cpu: int | None = None
    """Millicores."""
    memory: int | None = None
    """Bytes."""
    nodes: int | None = None
    """Number of nodes that are ready or can be added."""
    groups: tuple[NodeGroup, ...] = ()
    """Empty if unknown."""

    def why_no_node_fits(self, demand: Demand) -> str:
        """Return why no node can ever run such a replica. Empty if one can, or if the nodes are unknown."""
        return why_no_node_fits(self.groups, demand.nodes, demand.requests) if self.groups and demand.nodes else ""

    def free_replicas(self, demand: Demand) -> int | None:
        """Return how many more replicas with this demand fit, or None if there is no limit."""
        limits = [] if self.pods is None else [self.pods]
        if self.groups and demand.nodes:
            limits.append(sum(group.free_replicas(demand.nodes, demand.requests) for group in self.groups))
        if demand.cpu and self.cpu is not None:
            limits.append(self.cpu // demand.cpu)
        if demand.memory and self.memory is not None:
            limits.append(self.memory // demand.memory)
        return max(0, min(limits)) if limits else None

    def less(self, replicas: int, demand: Demand) -> "Capacity":
        """Return the capacity that remains after adding this many replicas."""

        def left(free: int | None, per_replica: int) -> int | None:
            return None if free is None else free - replicas * per_replica

        groups, unassigned = [], replicas
        for group in self.groups:
            taken = min(unassigned, group.free_replicas(demand.nodes, demand.requests)) if demand.nodes else 0
            groups.append(group.less(taken, demand.requests) if taken else group)
            unassigned -= taken
        cpu, memory = left(self.cpu, demand.cpu), left(self.memory, demand.memory)
        return Capacity(left(self.pods, 1), cpu, memory, self.nodes, tuple(groups))


@dataclass(frozen=True, slots=True)
class Member:
    """The properties of a cluster that affect placement."""

    name: str
    labels: Mapping[str, str] = field(default_factory=dict)
    taints: tuple[Object, ...] = ()
    """key, value, effect."""
    region: str = ""
    zones: tuple[str, ...] = ()
    provider: str = ""
    phase: str = READY
    """Pending, Ready, Suspect, Unreachable or Leaving."""
    unschedulable: bool = False
    kinds: Mapping[str, frozenset[str]] | None = None
    """Served kinds by apiVersion (an empty set means all). None if unknown, in which case any kind is tried."""
    capacity: Capacity = Capacity()
    version: str = ""
    """Its Kubernetes version."""
    suspends_failover: bool = False
    """A ClusterRemedy keeps its workloads in place while it is unreachable."""
    uid: str = ""
    """Identifies the cluster, also after it has left and joined again."""

    @property
    def ready(self) -> bool:
        return self.phase == READY

    @property
    def reachable(self) -> bool:
        """Whether the member is Ready or Suspect, so that its workloads are assumed to be running."""
        return self.phase in (READY, SUSPECT)

    def serves(self, api_version: str, kind: str) -> bool:
        if self.kinds is None:
            return True
        kinds = self.kinds.get(api_version)
        return kinds is not None and (not kinds or kind in kinds)

    def less(self, replicas: int, demand: Demand) -> "Member":
        """Return the member with capacity reserved for this many replicas, so that a burst cannot overcommit it."""
        return replace(self, capacity=self.capacity.less(replicas, demand)) if replicas else self


def member_of(cluster: Object) -> Member:
    """Build a Member from a Cluster. Missing or invalid status fields count as unknown."""
    spec, status = cluster.get("spec") or {}, cluster.get("status") or {}
    metadata = cluster["metadata"]
    apis = status.get("apis")
    phase = "Leaving" if metadata.get("deletionTimestamp") else status.get("phase") or "Pending"
    return Member(
        name=metadata["name"],
        labels=dict(metadata.get("labels") or {}),
        taints=(*(spec.get("taints") or ()), *_remedy_taints(status)),
        region=spec.get("region") or status.get("region") or "",
        zones=tuple(spec.get("zones") or status.get("zones") or ()),
        provider=spec.get("provider") or "",
        phase=phase,
        unschedulable=bool(spec.get("unschedulable")),
        kinds=None if apis is None else {api["groupVersion"]: frozenset(api.get("kinds") or ()) for api in apis},
        capacity=_with_pools(_capacity(status), status),
        version=status.get("kubernetesVersion") or "",
        suspends_failover=any(remedy.get("failover") == "Suspend" for remedy in status.get("remedies") or ()),
        uid=spec.get("uid") or "",
    )


def _remedy_taints(status: Object) -> Iterable[Object]:
    """Return the taints of the active ClusterRemedies."""
    return (taint for remedy in status.get("remedies") or () for taint in remedy.get("taints") or ())


def _with_pools(capacity: Capacity, status: Object) -> Capacity:
    pools = [pool for pool in status.get("nodePools") or () if pool["headroom"]]
    if not pools:
        return capacity
    added = tuple(map(future_nodes, pools))

    def total(free: int | None, resource: str) -> int | None:
        return None if free is None else max(0, free) + sum(group.free.get(resource, 0) for group in added)

    has_unreported_nodes = not capacity.groups and bool(capacity.pods)
    return Capacity(
        total(capacity.pods, "pods"),
        total(capacity.cpu, "cpu"),
        total(capacity.memory, "memory"),
        (capacity.nodes or 0) + sum(pool["headroom"] for pool in pools),
        () if has_unreported_nodes else (*capacity.groups, *added),
    )


def _capacity(status: Object) -> Capacity:
    resources, nodes = status.get("resources") or {}, status.get("nodes") or {}
    free: dict[str, int | None] = {"cpu": None, "memory": None}
    allocatable, requested = resources.get("allocatable") or {}, resources.get("requested") or {}
    for name in free:
        try:
            left = Quantity.parse(allocatable[name]) - Quantity.parse(requested.get(name, 0))
        except (KeyError, QuantityError):
            continue
        # Round down, because a fraction of a millicore cannot be reserved.
        free[name] = left.nanos // 10**6 if name == "cpu" else left.nanos // 10**9
    pods = resources.get("pods")
    ready = nodes.get("ready")
    return Capacity(
        pods if isinstance(pods, int) else None,
        free["cpu"],
        free["memory"],
        ready if isinstance(ready, int) else None,
        groups_of(status),
    )
