"""Which Pods ask for a node, and which keep theirs. Pure. The rules and annotations are cluster-autoscaler's."""

from collections.abc import Iterable

from cluster.durations import go_seconds
from cluster.machinery.objects import Object, condition_of, controller_of
from cluster.machinery.timestamps import parse_time
from cluster.node_autoscaler.snapshot import autoscaler_annotation
from cluster.scheduler.conditions import UNSCHEDULABLE
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.preemption import Budget

LOWEST_PRIORITY = -10
"""Pods with a lower priority neither add a node nor need a place when theirs is removed."""
SYSTEM_POD_SECONDS = 3600
"""The age until which a Pod of kube-system without a disruption budget keeps its node."""


def belongs_to_node(pod: Object) -> bool:
    """Return whether this is a daemon Pod or a static Pod."""
    return (
        (controller_of(pod) or {}).get("kind") == "DaemonSet"
        or "kubernetes.io/config.mirror" in (pod["metadata"].get("annotations") or ())
        or autoscaler_annotation(pod, "daemonset-pod") == "true"
    )


def needs_place(pod: PodInfo) -> bool:
    return not pod.terminating and pod.priority >= LOWEST_PRIORITY and not belongs_to_node(pod.pod)


def is_unschedulable(pod: Object) -> bool:
    return not pod["spec"].get("nodeName") and condition_of(pod, "PodScheduled").get("reason") == UNSCHEDULABLE


def is_delayed(pod: Object, now: float) -> bool:
    """Return whether the Pod is too young to add a node. Raises ValueError if its delay is not a duration."""
    delay = autoscaler_annotation(pod, "pod-scale-up-delay")
    return bool(delay) and _age(pod, now) < go_seconds(delay)


def eviction_obstacle(pod: PodInfo, budgets: Iterable[Budget], now: float) -> str:
    """Return why the Pod must not be evicted to save a node, or "". `budgets` are those of its namespace."""
    safe = autoscaler_annotation(pod.pod, "safe-to-evict")
    if safe in ("false", "on-completion"):
        return "is annotated as not safe to evict"
    covering = [budget for budget in budgets if budget.selector.matches(pod.labels)]
    if len(covering) > 1:
        return "has more than one PodDisruptionBudget"
    if covering and covering[0].allowed < 1:
        return "has a PodDisruptionBudget that allows no disruption"
    if safe == "true" or pod.priority < LOWEST_PRIORITY:
        return ""
    if not controller_of(pod.pod):
        return "has no controller"
    if pod.key.namespace == "kube-system" and not covering and _age(pod.pod, now) < SYSTEM_POD_SECONDS:
        return "is a new system Pod without a PodDisruptionBudget"
    disposable = {name.strip() for name in autoscaler_annotation(pod.pod, "safe-to-evict-local-volumes").split(",")}
    for volume in pod.pod["spec"].get("volumes") or ():
        on_disk = "hostPath" in volume or ("emptyDir" in volume and volume["emptyDir"].get("medium") != "Memory")
        if on_disk and volume["name"] not in disposable:
            return f"has local data in the volume {volume['name']}"
    return ""


def _age(pod: Object, now: float) -> float:
    return now - parse_time(pod["metadata"]["creationTimestamp"]).timestamp()
