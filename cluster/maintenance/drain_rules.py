"""Which Pods a drain evicts, in which order, and whether it can finish. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from cluster.api.node_terms import node_term
from cluster.api.storage.matching import volume_reaches_node
from cluster.data.kinds import SESSION
from cluster.machinery.labels import selector_of
from cluster.machinery.objects import Key, Object, controller_of, is_being_deleted, is_ready, key_of, labels_of, name_of
from cluster.machinery.pod_claims import claim_keys
from cluster.machinery.tolerations import first_untolerated
from cluster.settings import POOL_LABEL

DRAIN_SECONDS = 300.0
_MIRROR = "kubernetes.io/config.mirror"
_CORDON = {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
_BUILT_IN_CONTROLLERS = ("ReplicaSet", "ReplicationController", "StatefulSet", "Job")


class TightBudget(NamedTuple):
    """A disruption budget that allows fewer evictions at a time than it covers of the Pods that must stop."""

    key: Key
    allowed: int
    pods: Sequence[Object]


class Losses(NamedTuple):
    """What a drain has ended that does not simply continue on another node, as NAMESPACE/NAME."""

    jobs: tuple[str, ...] = ()
    """The Jobs that have lost a Pod."""
    pods: tuple[str, ...] = ()
    """The other Pods that had not completed their work, or that no controller replaces."""

    def including(self, pod: Object) -> "Losses":
        if job := job_of(pod):
            return self._replace(jobs=tuple(sorted({*self.jobs, job})))
        if task_of(pod) or not controller_of(pod):
            return self._replace(pods=tuple(sorted({*self.pods, str(key_of(pod))})))
        return self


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


def task_of(pod: Object) -> str:
    """
    Name the work that the Pod runs to completion, or return an empty string.

    CI runners and workflow engines create such Pods without a Job. Those of a backup do not count, as it is repeated.
    Nor does a server that its operator restarts itself, which shows in its probes.
    """
    if job := job_of(pod):
        return f"Job {job}"
    if pod["spec"].get("restartPolicy", "Always") == "Always" or SESSION in labels_of(pod):
        return ""
    is_server = all(each.get("livenessProbe") or each.get("readinessProbe") for each in pod["spec"]["containers"])
    return "" if is_server else f"Pod {key_of(pod)}"


def may_serve_volumes(pod: Object) -> bool:
    """Return whether the Pod looks like a storage engine, as of Longhorn: an operator's Pod with a `hostPath`."""
    owner = controller_of(pod)
    uses_host = any("hostPath" in volume for volume in pod["spec"].get("volumes") or ())
    return uses_host and owner is not None and owner["kind"] not in _BUILT_IN_CONTROLLERS and not claim_keys(pod)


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


def has_no_successor(pod: Object, nodes: Sequence[Object], volumes: Mapping[Key, Object]) -> bool:
    """
    Return whether it is certain that no Pod replaces this one while its node is cordoned.

    `volumes` has the PersistentVolume of each bound claim, except those that follow the Pod to their replica.
    """
    spec = pod["spec"]
    if not controller_of(pod):
        return True
    if _tolerates(spec, [_CORDON]):
        return False
    claims = claim_keys(pod, ephemeral=False) & volumes.keys()
    own = [volumes[key] for key in claims if volumes[key]["spec"].get("nodeAffinity")]
    if not own and any(POOL_LABEL in labels_of(node) and _selects(spec, node) for node in nodes):
        return False  # the autoscaler may add a node for it
    others = (node for node in nodes if name_of(node) != spec["nodeName"] and _selects(spec, node))
    return not any(
        _tolerates(spec, _taints(node)) and all(volume_reaches_node(volume, labels_of(node)) for volume in own)
        for node in others
    )


def _selects(spec: Object, node: Object) -> bool:
    affinity, labels = (spec.get("affinity") or {}).get("nodeAffinity") or {}, labels_of(node)
    terms = (affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or {}).get("nodeSelectorTerms")
    is_affine = not terms or any(node_term(term).matches(name_of(node), labels) for term in terms)
    return is_affine and (spec.get("nodeSelector") or {}).items() <= labels.items()


def _taints(node: Object) -> list[Object]:
    return [*(node["spec"].get("taints") or ()), *([_CORDON] if node["spec"].get("unschedulable") else ())]


def _tolerates(spec: Object, taints: Iterable[Object]) -> bool:
    return first_untolerated(spec.get("tolerations") or (), taints, ("NoSchedule", "NoExecute")) is None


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
