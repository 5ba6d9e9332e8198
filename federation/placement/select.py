"""
Selects the members that are eligible for an object, with a reason for each that is not. Pure.

Existing copies stay as long as possible. A cordon, a NoSchedule taint, a missed probe or a missing API blocks new
objects but removes none.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from cluster.machinery.objects import Object
from cluster.machinery.tolerations import first_untolerated
from federation.placement.affinity import Affinity
from federation.placement.members import NO_DEMAND, READY, Demand, Member
from federation.placement.policies import PropagationPolicy
from federation.placement.split_replicas import tie_breaker
from federation.placement.spread import choose

LOST, TAINTED, LEAVING, NOT_SELECTED = "ClusterLost", "ClusterTainted", "ClusterLeaving", "NotSelected"
UNREADY = "PodsNotReady"
FAILOVER_REASONS = frozenset({LOST, TAINTED, UNREADY})
NO_NODES = "none of its nodes is ready"
_UNREADY = "its Pods were not ready there for longer than is tolerated"


@dataclass(frozen=True, slots=True)
class SelectionRequest:
    """The object to select clusters for."""

    api_version: str
    kind: str
    key: str
    """Identifies the object and seeds tie-breaking between clusters."""
    held: frozenset[str] = frozenset()
    lost: frozenset[str] = frozenset()
    free_capacity: Mapping[str, int] = field(default_factory=dict)
    """Free capacity in replicas by cluster, if the policy uses capacity."""
    unready: frozenset[str] = frozenset()
    together: frozenset[str] | None = None
    apart: frozenset[str] = frozenset()
    fresh: bool = False
    """Whether to ignore the current placement when ranking clusters."""
    barred: Mapping[str, str] = field(default_factory=dict)
    demand: Demand | None = None
    """If set, only clusters with a node for such a Pod get something new."""


@dataclass(frozen=True, slots=True)
class Selection:
    """The eligible clusters."""

    members: tuple[Member, ...] = ()
    """In no particular order."""
    no_more: frozenset[str] = frozenset()
    """Selected members that keep their share but get nothing new (cordoned or tainted)."""
    frozen: frozenset[str] = frozenset()
    """Selected members that cannot be updated now, and count with their current share."""
    passed_over: Mapping[str, str] = field(default_factory=dict)
    evict: Mapping[str, str] = field(default_factory=dict)
    """The eviction reason for each cluster that has the object and must give it up."""
    fault: str = ""


def select(
    request: SelectionRequest, members: Sequence[Member], policy: PropagationPolicy, group: Affinity
) -> Selection:
    """Select the eligible clusters of one affinity group, applying the spread constraints."""
    passed_over: dict[str, str] = {}
    evict: dict[str, str] = {}
    no_more: set[str] = set()
    frozen: set[str] = set()
    fitting = []
    for member in members:
        holds = member.name in request.held
        gone = _eviction_reason(request, member, policy, group) if holds else None
        if gone:
            evict[member.name], passed_over[member.name] = gone
            continue
        why = _exclusion_reason(request, member, policy, group)
        if why and not holds:
            passed_over[member.name] = why
            continue
        if why:
            (no_more if member.phase == READY else frozen).add(member.name)
        fitting.append(member)
    if request.demand is not None:
        passed_over |= without_fitting_nodes(fitting, request.demand, request.held)
        fitting = [member for member in fitting if member.name not in passed_over]
    # Without spread constraints all eligible clusters are used, so no ranking is needed.
    chosen = choose(_rank_clusters(request, fitting, policy) if policy.spread else fitting, policy.spread)
    if not chosen.fault:
        evict.update({name: NOT_SELECTED for name in chosen.passed_over if name in request.held})
    return Selection(
        chosen.members,
        frozenset(no_more),
        frozenset(frozen),
        {**passed_over, **chosen.passed_over},
        evict,
        chosen.fault,
    )


def without_fitting_nodes(members: Sequence[Member], demand: Demand, held: Collection[str]) -> dict[str, str]:
    """
    Return the clusters that have no node for the Pod, with the reason. Those with a copy keep it, because their nodes
    may return soon.

    The result is empty if no cluster is known to have such a node. The Pods then wait in the eligible clusters, and a
    cluster that has not reported is not preferred.
    """
    capacities = {member.name: member.capacity for member in members}
    reasons = {
        name: NO_NODES if capacity.nodes == 0 else capacity.why_no_node_fits(demand)
        for name, capacity in capacities.items()
    }
    if not any(capacity.nodes and not reasons[name] for name, capacity in capacities.items()):
        if demand.nodes is None:
            return {}
        return without_fitting_nodes(members, NO_DEMAND, held)
    return {name: why for name, why in reasons.items() if why and name not in held}


def groups_in_order(
    policy: PropagationPolicy, members: Iterable[Member], held: Collection[str]
) -> tuple[Affinity, ...]:
    """Return the policy's groups in the order to try. Without failback, the group in use comes first."""
    if policy.failover.failback or len(policy.affinities) == 1:
        return policy.affinities
    holders = [member for member in members if member.name in held and member.reachable]
    used = [group for group in policy.affinities if any(group.matches(member) for member in holders)]
    return (*used, *(group for group in policy.affinities if group not in used))


def _eviction_reason(
    request: SelectionRequest, member: Member, policy: PropagationPolicy, group: Affinity
) -> tuple[str, str] | None:
    """Return the eviction reason and message if a cluster must give up the object."""
    taint = first_untolerated(policy.tolerations, member.taints, ["NoExecute"])
    if taint:
        return TAINTED, f"its taint {_format_taint(taint)} is not tolerated"
    if member.name in request.lost:
        # The controllers time an expiring toleration and then pass the member as lost.
        ended = (TAINTED, "its taint is no longer tolerated")
        return ended if member.reachable else (LOST, "lost for longer than is tolerated")
    if member.phase == "Leaving":
        return LEAVING, "it is leaving the federation"
    if member.name in request.unready:
        return UNREADY, _UNREADY
    why = request.barred.get(member.name) or group.why_not(member)
    return (NOT_SELECTED, why) if why else None


def _exclusion_reason(
    request: SelectionRequest, member: Member, policy: PropagationPolicy, group: Affinity
) -> str | None:
    """Return the first reason why the cluster gets nothing new, in the order that a user would check."""
    outside = request.barred.get(member.name) or group.why_not(member)
    if outside:
        return outside
    if not member.serves(request.api_version, request.kind):
        return f"it does not serve {request.kind} of {request.api_version}"
    taint = first_untolerated(policy.tolerations, member.taints, ["NoSchedule", "NoExecute"])
    if taint:
        return f"its taint {_format_taint(taint)} is not tolerated"
    if member.unschedulable:
        return "it is cordoned"
    if member.name in request.lost:
        return "it is lost"
    if member.name in request.unready:
        return _UNREADY
    if request.together is not None and member.name not in request.together:
        return "workloads of its group are in other clusters"
    if member.name in request.apart:
        return "a workload of its group is there"
    return None if member.phase == READY else f"it is not ready but {member.phase}"


def _format_taint(taint: Object) -> str:
    value = taint.get("value")
    return f"{taint['key']}{'=' + value if value else ''}:{taint['effect']}"


def _rank_clusters(request: SelectionRequest, members: Iterable[Member], policy: PropagationPolicy) -> list[Member]:
    """Rank clusters: current holders, then no PreferNoSchedule taint, then more free capacity, then by hash."""

    def rank(member: Member) -> tuple[bool, bool, int, bytes]:
        avoided = first_untolerated(policy.tolerations, member.taints, ["PreferNoSchedule"]) is not None
        free_replicas = request.free_capacity.get(member.name, 0)
        return (
            request.fresh or member.name not in request.held,
            avoided,
            -free_replicas,
            tie_breaker(member.name, request.key),
        )

    return sorted(members, key=rank)
