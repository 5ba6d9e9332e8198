"""
Match tolerations against taints. Shared so that the scheduler, the controllers and the kubelet agree.

Source: k8s.io/component-helpers, scheduling/corev1.
"""

from collections.abc import Iterable, Sequence

from cluster.machinery.objects import Object

OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
"""The taint with which an operator confirms that a node is switched off."""


def is_condition_taint(taint: Object) -> bool:
    """Return whether the taint stands for a passing state of its node: cordoned, not ready or under pressure."""
    return str(taint["key"]).startswith("node.kubernetes.io/")


def tolerates(toleration: Object, taint: Object) -> bool:
    """Return whether the toleration matches the taint. An empty key or effect matches all."""
    if toleration.get("effect") and toleration["effect"] != taint.get("effect"):
        return False
    if toleration.get("key") and toleration["key"] != taint.get("key"):
        return False
    operator = toleration.get("operator") or "Equal"
    return operator == "Exists" or (
        operator == "Equal" and (toleration.get("value") or "") == (taint.get("value") or "")
    )


def first_untolerated(tolerations: Sequence[Object], taints: Iterable[Object], effects: Sequence[str]) -> Object | None:
    """Return the first taint with one of these effects that is not tolerated."""
    for taint in taints:
        if taint.get("effect") in effects and not any(tolerates(toleration, taint) for toleration in tolerations):
            return taint
    return None
