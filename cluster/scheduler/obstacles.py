"""
Name the one obstacle that keeps a Pod from being scheduled. Pure.

The message of the Event counts the first rejection of each Node, so it always has the taint of the masters. The
obstacle is the rejection of the Node that the Pod comes closest to fitting.
"""

from collections.abc import Callable, Collection
from dataclasses import replace
from heapq import nsmallest
from itertools import filterfalse

from cluster.machinery.causes import Cause
from cluster.machinery.objects import is_being_deleted
from cluster.machinery.tolerations import first_untolerated, is_condition_taint
from cluster.scheduler.node_info import NodeInfo
from cluster.scheduler.plugins.affinity_and_spread import NOT_NEAR
from cluster.scheduler.plugins.filters import TAINTED, Rejection, fits_labels
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.volumes.binding import NO_CAPACITY
from cluster.scheduler.what_if import WhatIf
from cluster.settings import CONTROL_PLANE_LABEL

_SAMPLE = 16
"""The number of Nodes to try, of those that are away and of the others."""
_CAUSES = {
    "NodeAffinity": "NodeSelector",
    "TaintToleration": "Taint",
    "NodeDeclaredFeatures": "Unschedulable",
    "NodePorts": "HostPort",
    "NodeResourcesFit": "InsufficientResources",
    "VolumeRestrictions": "VolumeInUse",
    "NodeVolumeLimits": "VolumeLimit",
    "VolumeBinding": "UnboundClaim",
    "VolumeZone": "VolumeNodeMissing",
    "PodTopologySpread": "TopologySpread",
    "InterPodAffinity": "AntiAffinity",
}
"""By plugin. A Node that a later one rejects is closer to fitting."""


def obstacle_among(
    pod: PodInfo,
    nodes: Collection[NodeInfo],
    has_volumes: Callable[[NodeInfo], bool],
    what_if: Callable[[NodeInfo], WhatIf],
) -> Cause:
    """Return `NodeAway` if the Pod would fit a Node that is cordoned or unhealthy, and otherwise the closest miss."""
    with_volumes = [node for node in nodes if has_volumes(node)]
    if not with_volumes:
        return Cause("VolumeNodeMissing")
    allowed = [node for node in with_volumes if fits_labels(pod.shape, node.name, node.labels)]
    if not allowed:
        return Cause("NodeSelector", with_volumes[0].name if len(with_volumes) == 1 < len(nodes) else "")
    away = sorted(filter(_is_away, allowed), key=lambda node: node.name)[:_SAMPLE]
    present = nsmallest(_SAMPLE, filterfalse(_is_away, allowed), key=lambda node: len(node.taints))
    misses = [(rejected, node) for node in present if (rejected := what_if(node).refusal()) is not None]
    for node in away:
        if (rejected := _refusal_when_back(node, what_if)) is None:
            return Cause("NodeAway", node.name)
        misses.append((rejected, node))
    if not misses:
        return Cause("Unschedulable")
    rejected, node = max(misses, key=lambda miss: _closeness(*miss))
    return _cause(pod, rejected, node, is_only_node=len(allowed) == 1 < len(nodes))


def _is_away(node: NodeInfo) -> bool:
    return node.unschedulable or any(map(is_condition_taint, node.taints))


def _refusal_when_back(node: NodeInfo, what_if: Callable[[NodeInfo], WhatIf]) -> Rejection | None:
    """Return the Node's rejection once it is back, and has removed its terminating Pods."""
    taints = tuple(filterfalse(is_condition_taint, node.taints))
    back = what_if(replace(node, unschedulable=False, taints=taints))
    for pod in node.pods.values():
        if is_being_deleted(pod.pod):
            back.remove(pod)
    return back.refusal()


def _closeness(rejected: Rejection, node: NodeInfo) -> tuple[int, int, bool, str]:
    stage = list(_CAUSES).index(rejected.plugin) if rejected.plugin in _CAUSES else -1
    return stage, -len(rejected.reasons), CONTROL_PLANE_LABEL not in node.labels, node.name


def _cause(pod: PodInfo, rejected: Rejection, node: NodeInfo, *, is_only_node: bool) -> Cause:
    reason, detail = "PodAffinity" if rejected == NOT_NEAR else _CAUSES.get(rejected.plugin, "Unschedulable"), ""
    if rejected == TAINTED:
        taints = list(filterfalse(is_condition_taint, node.taints))
        detail = (first_untolerated(pod.shape.tolerations, taints, ("NoSchedule", "NoExecute")) or {})["key"]
    elif NO_CAPACITY in rejected.reasons:
        reason = "ClaimTooLarge"
    elif rejected.plugin == "NodeResourcesFit":
        free = {name: amount - node.requested.get(name, 0) for name, amount in node.allocatable.items()}
        detail = ",".join(name for name, wanted in pod.shape.wanted if wanted > free.get(name, 0)) or "pods"
    return Cause(reason, node.name if is_only_node else "", detail)
