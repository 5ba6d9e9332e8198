"""Which Pods a drain evicts, in which order, and whether it can finish. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from cluster.api.storage.matching import volume_reaches_node
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Key, Object, controller_of, is_being_deleted, is_ready, key_of, labels_of, name_of
from cluster.machinery.pod_claims import claim_keys
from cluster.machinery.tolerations import first_untolerated

DRAIN_SECONDS = 300.0
_MIRROR = "kubernetes.io/config.mirror"
_CORDON = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}


class TightBudget(NamedTuple):
    """A disruption budget that allows fewer evictions at a time than it covers of the Pods that must stop."""

    key: Key
    allowed: int
    pods: Sequence[Object]


def is_only_node(nodes: Sequence[Object]) -> bool:
    """Return whether a reboot needs no eviction, because Pods have nowhere to go and a budget could never be met."""
    return len(nodes) == 1


def is_skipped(pod: Object) -> bool:
    """Return whether draining skips the Pod: a DaemonSet Pod, a mirror Pod or a finished Pod."""
    if _MIRROR in (pod["metadata"].get("annotations") or {}):
        return True
    has_finished = (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed")
    return has_finished or (controller_of(pod) or {}).get("kind") == "DaemonSet"


def job_of(pod: Object) -> str:
    """Return NAMESPACE/NAME of the Pod's Job, or an empty string."""
    owner = controller_of(pod) or {}
    return f"{key_of(pod).namespace}/{owner['name']}" if owner.get("kind") == "Job" else ""


def grace_seconds(pod: Object) -> int:
    return int(pod["spec"].get("terminationGracePeriodSeconds", 30))


def tight_budgets(budgets: Iterable[Object], pods: Sequence[Object]) -> Iterator[TightBudget]:
    """Yield those that do not allow these Pods to stop together. One that is not ready uses no disruption."""
    for budget in budgets:
        if (selector := budget["spec"].get("selector")) is not None:
            serving = (pod for pod in pods if key_of(pod).namespace == key_of(budget).namespace and is_ready(pod))
            covered = [pod for pod in serving if selector_of(selector).matches(labels_of(pod))]
            allowed = (budget.get("status") or {}).get("disruptionsAllowed", 0)
            if len(covered) > allowed:
                yield TightBudget(key_of(budget), allowed, covered)


def has_no_successor(pod: Object, nodes: Iterable[Object], volumes: Mapping[Key, Object]) -> bool:
    """
    Return whether it is certain that no Pod replaces this one while its node is cordoned.

    `volumes` has the PersistentVolume of each bound claim.
    """
    spec = pod["spec"]
    if not controller_of(pod):
        return True
    if first_untolerated(spec.get("tolerations") or (), [_CORDON], [_CORDON["effect"]]) is None:
        return False
    own = [
        volumes[key]
        for key in claim_keys(pod, ephemeral=False)
        if key in volumes and volumes[key]["spec"].get("nodeAffinity")
    ]
    selector = (spec.get("nodeSelector") or {}).items()
    others = (labels_of(node) for node in nodes if name_of(node) != spec["nodeName"])
    return bool(own or selector) and not any(
        selector <= labels.items() and all(volume_reaches_node(volume, labels) for volume in own) for labels in others
    )


def next_to_evict(pods: Sequence[Object], in_turns: Sequence[Object]) -> list[Object]:
    """
    Return which of the remaining Pods to evict now. Those that could make the drain fail go before all others.

    First go `in_turns`, whose budget keeps their application up meanwhile, and then those that may take long to stop.
    Pods with claims go last, because they may be down until the node is back.
    """
    slow = [pod for pod in pods if grace_seconds(pod) > DRAIN_SECONDS]
    wave = in_turns or slow or pods
    return sorted(
        (pod for pod in wave if not is_being_deleted(pod)), key=lambda pod: bool(claim_keys(pod, ephemeral=False))
    )
