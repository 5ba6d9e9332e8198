"""Matches a Pod's node selector, node affinity, tolerations and requests against a member's node groups. Pure."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from cluster.api.node_terms import node_term
from cluster.machinery.labels import NOTHING, Selector
from cluster.machinery.objects import Object
from cluster.machinery.tolerations import first_untolerated

ZONE = "topology.kubernetes.io/zone"
_SET_BY_MACHINES = frozenset({ZONE, "topology.kubernetes.io/region", "kubernetes.io/arch"})


@dataclass(frozen=True, slots=True)
class NodeConstraints:
    """The nodes that a Pod accepts."""

    selector: Mapping[str, str] = field(default_factory=dict)
    terms: tuple[Selector, ...] = ()
    """The required node affinity. If there are terms, one of them must match."""
    tolerations: tuple[Object, ...] = ()


@dataclass(frozen=True, slots=True)
class NodeGroup:
    """Schedulable nodes with the same labels and taints. CPU is in millicores."""

    labels: Mapping[str, str]
    taints: tuple[Object, ...]
    largest: Mapping[str, int]
    """The most that one node can allocate of each resource."""
    free: Mapping[str, int]
    ignored_labels: frozenset[str] = frozenset()
    """Labels whose values are not reported. A requirement on one of them counts as met."""
    zones: tuple[str, ...] = ()
    """For nodes that do not exist yet: the zones in which they can be created."""

    def is_selected(self, constraints: NodeConstraints) -> bool:
        if self.zones:
            in_zones = (replace(self, labels={**self.labels, ZONE: zone}, zones=()) for zone in self.zones)
            return any(group.is_selected(constraints) for group in in_zones)
        known = (label for label in constraints.selector.items() if label[0] not in self.ignored_labels)
        if any(self.labels.get(key) != value for key, value in known):
            return False
        return not constraints.terms or any(self._matches(term) for term in constraints.terms)

    def _matches(self, term: Selector) -> bool:
        return term is not NOTHING and all(
            requirement.key in self.ignored_labels or requirement.matches(self.labels)
            for requirement in term.requirements
        )

    def untolerated(self, constraints: NodeConstraints, requests: Mapping[str, int]) -> Object | None:
        # The ExtendedResourceToleration admission plugin tolerates taints that are named after a requested resource.
        taints = (taint for taint in self.taints if taint["key"] not in requests)
        return first_untolerated(constraints.tolerations, taints, ["NoSchedule", "NoExecute"])

    def lacking(self, requests: Mapping[str, int]) -> str | None:
        """Return a resource that no node of the group has enough of, even when it is empty."""
        return next((name for name, amount in requests.items() if self.largest.get(name, 0) < amount), None)

    def free_replicas(self, constraints: NodeConstraints, requests: Mapping[str, int]) -> int:
        if not self.is_selected(constraints) or self.untolerated(constraints, requests) or self.lacking(requests):
            return 0
        return min(self.free.get(name, 0) // amount for name, amount in requests.items())

    def less(self, replicas: int, requests: Mapping[str, int]) -> "NodeGroup":
        return replace(self, free={name: left - replicas * requests.get(name, 0) for name, left in self.free.items()})


def constraints_of(pod_spec: Object) -> NodeConstraints:
    affinity = (pod_spec.get("affinity") or {}).get("nodeAffinity") or {}
    terms = (affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}).get("nodeSelectorTerms") or ()
    return NodeConstraints(
        pod_spec.get("nodeSelector") or {},
        tuple(node_term(term).labels for term in terms),
        tuple(pod_spec.get("tolerations") or ()),
    )


def groups_of(status: Object) -> tuple[NodeGroup, ...]:
    """Parse the node groups of a Cluster's status. The result is empty if the member does not report any."""
    reported = status.get("nodeGroups") or {}
    ignored = frozenset(reported.get("ignoredLabels") or ())
    return tuple(
        NodeGroup(
            group.get("labels") or {},
            tuple(group.get("taints") or ()),
            group.get("largest") or {},
            group.get("free") or {},
            ignored,
        )
        for group in reported.get("groups") or ()
    )


def future_nodes(pool: Object) -> NodeGroup:
    """Return the nodes that an entry of Cluster.status.nodePools can add."""
    labels, size, zones = pool.get("labels") or {}, pool["allocatable"], tuple(pool.get("zones") or ())
    unknown = _SET_BY_MACHINES.difference(labels, [ZONE] if zones else [])
    free = {name: amount * pool["headroom"] for name, amount in size.items()}
    return NodeGroup(labels, tuple(pool.get("taints") or ()), size, free, unknown, zones)


def why_no_node_fits(groups: Iterable[NodeGroup], constraints: NodeConstraints, requests: Mapping[str, int]) -> str:
    """Return why no node can ever run the Pod, or an empty string if one can."""
    selected = [group for group in groups if group.is_selected(constraints)]
    if not selected:
        return "none of its nodes matches the Pod's node selector and affinity"
    tolerated = [group for group in selected if group.untolerated(constraints, requests) is None]
    if not tolerated:
        taint = selected[0].untolerated(constraints, requests) or {}
        return f"the Pod does not tolerate the taint {taint.get('key')} of its nodes"
    lacking = [group.lacking(requests) for group in tolerated]
    return f"none of its nodes has enough {lacking[0]}" if all(lacking) else ""
