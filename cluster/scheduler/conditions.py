"""Build patches for the scheduling fields of a Pod's status. Pure."""

from cluster.clock import utc_now
from cluster.machinery.objects import Object
from cluster.machinery.timestamps import format_time

UNSCHEDULABLE = "Unschedulable"
SCHEDULER_ERROR = "SchedulerError"


def not_scheduled(
    pod: Object, message: str, nominated_node: str | None = None, reason: str = UNSCHEDULABLE
) -> Object | None:
    """
    Return the strategic merge patch for an unscheduled Pod, or None if its status is up to date.

    Args:
        nominated_node: the nominated Node; "" clears it and None leaves it unchanged.
    """
    status = pod.get("status") or {}
    before = _condition(status, "PodScheduled")
    patch: Object = {}
    if (before.get("status"), before.get("reason"), before.get("message")) != ("False", reason, message):
        unchanged_since = before.get("lastTransitionTime") if before.get("status") == "False" else None
        patch["conditions"] = [_new(pod, "PodScheduled", "False", reason, message, unchanged_since)]
    patch |= _nomination(status, nominated_node)
    return {"status": patch} if patch else None


def no_longer_nominated(pod: Object) -> Object | None:
    patch = _nomination(pod.get("status") or {}, "")
    return {"status": patch} if patch else None


def preempted(pod: Object, scheduler_name: str) -> Object | None:
    """Return the DisruptionTarget patch for a preemption victim, or None if it is already set."""
    reason = "PreemptionByScheduler"
    before = _condition(pod.get("status") or {}, "DisruptionTarget")
    if (before.get("status"), before.get("reason")) == ("True", reason):
        return None
    message = f"{scheduler_name}: preempting to accommodate a higher priority pod"
    return {"status": {"conditions": [_new(pod, "DisruptionTarget", "True", reason, message, None)]}}


def _condition(status: Object, type_: str) -> Object:
    return next((c for c in status.get("conditions") or () if c.get("type") == type_), {})


def _nomination(status: Object, nominated_node: str | None) -> Object:
    if nominated_node is None or nominated_node == (status.get("nominatedNodeName") or ""):
        return {}
    return {"nominatedNodeName": nominated_node or None}


def _new(pod: Object, type_: str, status: str, reason: str, message: str, since: str | None) -> Object:
    condition: Object = {
        "type": type_,
        "status": status,
        "reason": reason,
        "message": message,
        "lastProbeTime": None,
        "lastTransitionTime": since or format_time(utc_now()),
    }
    generation = pod["metadata"].get("generation")
    if generation:
        condition["observedGeneration"] = generation
    return condition
