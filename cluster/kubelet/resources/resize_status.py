"""
Report a pod resize through the PodResizePending and PodResizeInProgress conditions and Events.

Source: upstream pkg/kubelet/status and pkg/kubelet/events/resize.go.
"""

from collections.abc import Callable

import orjson

from cluster.machinery.objects import Object

PENDING, IN_PROGRESS = "PodResizePending", "PodResizeInProgress"
RESIZE_CONDITIONS = (PENDING, IN_PROGRESS)


def resize_message(pod: Object, generation: int, prefix: str, error: str = "") -> str:
    """`Pod resize started: {"containers":[…],"generation":2}`"""
    summary: Object = {}
    for field in ("initContainers", "containers"):
        if pod["spec"].get(field):
            summary[field] = [{"name": c["name"], "resources": c.get("resources") or {}} for c in pod["spec"][field]]
    summary["generation"] = generation
    if error:
        summary["error"] = error
    return f"{prefix}: {orjson.dumps(summary).decode()}"


class ResizeStatus:
    """Tracks the resize conditions of one pod and records an Event for each significant change."""

    def __init__(self, pod: Object, now: Callable[[], str], event: Callable[[str, str, str], None]) -> None:
        """`event` takes type, reason and message. Conditions from before a kubelet restart are kept."""
        self._now, self._event = now, event
        known = (pod.get("status") or {}).get("conditions") or ()
        self._conditions = {c["type"]: c for c in known if c["type"] in RESIZE_CONDITIONS}

    @property
    def conditions(self) -> tuple[Object, ...]:
        return tuple(self._conditions[kind] for kind in RESIZE_CONDITIONS if kind in self._conditions)

    @property
    def pending_since(self) -> str:
        return str((self._conditions.get(PENDING) or {}).get("lastTransitionTime") or "")

    def deferred(self, pod: Object, message: str) -> bool:
        """Mark the resize as deferred. Return whether the condition changed."""
        generation = int(pod["metadata"].get("generation") or 0)
        old = self._conditions.get(PENDING)
        self._set(PENDING, "Deferred", message, generation)
        if old is not None and old.get("observedGeneration") == generation:
            return bool(old.get("message") != message)
        text = resize_message(pod, generation, "Pod resize Deferred", message)
        self._event("Warning", "ResizeDeferred", text)
        return True

    def reverted(self) -> bool:
        """Clear the pending condition after the spec was reverted. Return whether it was set."""
        return self._conditions.pop(PENDING, None) is not None

    def started(self, pod: Object) -> None:
        generation = int(pod["metadata"].get("generation") or 0)
        self._conditions.clear()
        self._set(IN_PROGRESS, "", "", generation)
        self._event("Normal", "ResizeStarted", resize_message(pod, generation, "Pod resize started"))

    def failed(self, pod: Object, error: str) -> None:
        old = self._conditions.get(IN_PROGRESS) or {}
        generation = int(old.get("observedGeneration") or pod["metadata"].get("generation") or 0)
        self._set(IN_PROGRESS, "Error", error, generation)
        if old.get("message") != error:
            self._event("Warning", "ResizeError", resize_message(pod, generation, "Pod resize error", error))

    def completed(self, pod: Object) -> bool:
        """Mark the resize as complete. Return whether one was in progress."""
        old = self._conditions.pop(IN_PROGRESS, None)
        if old is None:
            return False
        generation = int(old.get("observedGeneration") or 0)
        self._event("Normal", "ResizeCompleted", resize_message(pod, generation, "Pod resize completed"))
        return True

    def _set(self, kind: str, reason: str, message: str, generation: int) -> None:
        old = self._conditions.get(kind) or {}
        same = old and (old.get("reason") or "") == reason
        self._conditions[kind] = {
            "type": kind,
            "status": "True",
            "lastProbeTime": None,
            "lastTransitionTime": old["lastTransitionTime"] if same else self._now(),
            "observedGeneration": generation,
            **({"reason": reason} if reason else {}),
            **({"message": message} if message else {}),
        }
