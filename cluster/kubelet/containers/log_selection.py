"""
Select the container instance for `kubectl logs` from the pod's status. No I/O.

Error messages are from upstream pkg/kubelet/kubelet_pods.go, validateContainerLogStatus.
"""

from cluster.machinery.objects import Object

_WAITING = {
    "ErrImagePull": "image can't be pulled",
    "ImagePullBackOff": "trying and failing to pull image",
}


class NoLog(Exception):
    """The container has no log to show. The message gives the reason."""


def logged_run(status: Object, pod: str, container: str, *, previous: bool) -> str:
    """Return the container ID, that of lastState if `previous` is set. Raises NoLog."""
    subject = f'container "{container}" in pod "{pod}"'
    fields = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")
    entry = next((s for field in fields for s in status.get(field) or () if s["name"] == container), None)
    if entry is None:
        raise NoLog(f"{subject} is not available")
    state = entry.get("state") or {}
    over, last = state.get("terminated") or {}, (entry.get("lastState") or {}).get("terminated") or {}
    if previous:
        if not last.get("containerID"):
            raise NoLog(f"previous terminated {subject} not found")
        return _id(last)
    if "running" in state:
        return _id(entry)
    for ended in (over, last):
        if ended.get("containerID"):
            return _id(ended)
    if over or last:
        raise NoLog(f"{subject} is terminated")
    waiting = state.get("waiting")
    if waiting is None:
        raise NoLog(f"{subject} is waiting to start - no logs yet")
    reason = waiting.get("reason", "")
    raise NoLog(f"{subject} is waiting to start: {_WAITING.get(reason, reason)}")


def _id(entry: Object) -> str:
    return str(entry["containerID"]).rpartition("//")[2]
