"""
Decide which unschedulable Pods a cluster event may help.

Pure. Events are first matched against the filters that rejected a Pod, as upstream's plugins register for events, and
then checked on the affected Node. Too few hints leave Pods waiting for minutes; too many only cost time.
Source: kube-scheduler, the plugins' EventsToRegister and their hint functions.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum, auto

from cluster.machinery.objects import Key
from cluster.machinery.pod_claims import claim_keys
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.cycle import Cycle
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.pod_terms import PodTerm


class Change(Enum):
    """A type of cluster event that may help a waiting Pod."""

    NODE_ADDED = auto()
    NODE_CHANGED = auto()
    NODE_GONE = auto()
    POD_PLACED = auto()
    POD_CHANGED = auto()
    """The Pod's labels or requests changed."""
    POD_GONE = auto()
    VOLUME_CHANGED = auto()
    DEVICE_CHANGED = auto()
    DEVICE_CLASS_CHANGED = auto()


_VOLUMES = frozenset({"VolumeBinding", "VolumeRestrictions", "VolumeZone", "NodeVolumeLimits"})
_TOPOLOGY = frozenset({"InterPodAffinity", "PodTopologySpread"})
_HELPED: Mapping[Change, frozenset[str] | None] = {
    Change.NODE_ADDED: None,
    Change.NODE_CHANGED: None,
    Change.NODE_GONE: frozenset({"PodTopologySpread"}),
    Change.POD_PLACED: _TOPOLOGY,
    Change.POD_CHANGED: _TOPOLOGY | {"NodeResourcesFit"},
    Change.POD_GONE: _TOPOLOGY | {"NodeResourcesFit", "NodePorts", "VolumeRestrictions", "NodeVolumeLimits"},
    Change.VOLUME_CHANGED: _VOLUMES,
    Change.DEVICE_CHANGED: frozenset({"DynamicResources"}),
    Change.DEVICE_CLASS_CHANGED: frozenset({"DynamicResources", "NodeResourcesFit"}),
}
"""The filters whose result each change can affect; None means all."""


@dataclass(frozen=True, slots=True)
class ClusterEvent:
    change: Change
    node: str = ""
    """The Node that changed, or whose Pod changed."""
    pod: PodInfo | None = None
    claim: Key | None = None
    """The PersistentVolumeClaim that changed, or whose volume did. Only Pods that use it are affected."""


Hint = Callable[[PodInfo, frozenset[str], ClusterEvent], bool]
"""Returns whether a Pod rejected by these plugins should be retried after this event."""


def concerns(pod: PodInfo, refused_by: frozenset[str], event: ClusterEvent) -> bool:
    """Return whether the event can affect any of the plugins, without evaluating a Node."""
    helped = _HELPED[event.change]
    if helped is not None and refused_by and helped.isdisjoint(refused_by):
        return False
    return event.claim is None or (pod.shape.has_disks and event.claim in claim_keys(pod.pod))


def own_change(before: PodInfo, after: PodInfo) -> frozenset[str]:
    """Return the filters whose result can change because the waiting Pod itself was updated."""
    changes: set[str] = set()
    if before.labels != after.labels:
        changes |= _TOPOLOGY
    if before.shape is after.shape:
        return frozenset(changes)
    if before.shape.tolerations != after.shape.tolerations:
        changes |= {"NodeUnschedulable", "TaintToleration", "PodTopologySpread"}
    if before.shape.requests != after.shape.requests:
        changes.add("NodeResourcesFit")
    if (before.shape.node_selector, before.shape.node_terms) != (after.shape.node_selector, after.shape.node_terms):
        changes.add("NodeAffinity")
    return frozenset(changes)


def _share_a_claim(pod: PodInfo, other: PodInfo) -> bool:
    return other.shape.has_disks and not claim_keys(pod.pod).isdisjoint(claim_keys(other.pod))


class Hints:
    """Queueing hints that also evaluate the affected Node. Use `helps` as the Hint."""

    def __init__(self, state: ClusterState, cycles: Mapping[str, Cycle]) -> None:
        self._state, self._cycles = state, cycles

    def helps(self, pod: PodInfo, refused_by: frozenset[str], event: ClusterEvent) -> bool:
        if not concerns(pod, refused_by, event):
            return False
        if not refused_by or not event.node:
            return True
        if event.pod is None:
            if refused_by & _TOPOLOGY:
                return True  # the Node's labels and taints also affect other Nodes
        elif refused_by & _TOPOLOGY and self._is_neighbour(pod, event.pod):
            return True
        if event.change is Change.POD_PLACED:
            return False
        if event.pod is not None and "VolumeRestrictions" in refused_by and _share_a_claim(pod, event.pod):
            return True  # regardless of the other Pod's Node
        rejected = self._cycles[pod.pod["spec"].get("schedulerName") or ""].refusal_on(pod, event.node)
        if rejected is None:
            return True
        if rejected.final or (event.pod is not None and event.pod.priority < pod.priority):
            return False
        # The Pod still does not fit, but preemption may succeed now that a non-preemptible Pod has left.
        node = self._state.ready[event.node]
        return any(other.priority < pod.priority for other in node.pods.values())

    def _is_neighbour(self, pod: PodInfo, other: PodInfo) -> bool:
        """Return whether a required rule of either Pod matches the other."""
        if pod.key.namespace == other.key.namespace and any(
            spread.hard and spread.selector.matches(other.labels) for spread in pod.shape.spreads
        ):
            return True
        own = (*pod.shape.affinity, *pod.shape.anti_affinity)
        return any(self._matches(term, other) for term in own) or any(
            self._matches(term, pod) for term in other.shape.anti_affinity
        )

    def _matches(self, term: PodTerm, pod: PodInfo) -> bool:
        namespace = pod.key.namespace
        return term.matches(namespace, pod.labels, self._state.namespace_labels.get(namespace, {}))
