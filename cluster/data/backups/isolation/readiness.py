"""Waits for a drill's workloads and its check, and explains why they do not start."""

from collections.abc import Iterator, Sequence

from cluster.api.resources import EVENTS, PODS, Resource
from cluster.client.rest import ApiClient, get_or_none
from cluster.clock import monotonic
from cluster.data.applications.selection import list_all
from cluster.data.errors import BackupError
from cluster.data.kinds import SESSION
from cluster.machinery import objects
from cluster.machinery.objects import Object, key_of, labels_of, name_of

PERMANENT_SECONDS = 30
"""A container that lacks its image or its configuration for this long fails the drill before the timeout."""
_PERMANENT = ("ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull", "CreateContainerConfigError")
_UNSCHEDULED = "Unschedulable"
_TIMEOUTS = {**dict.fromkeys(_PERMANENT, PERMANENT_SECONDS), _UNSCHEDULED: 600}
"""An autoscaler needs some minutes for a new node."""


class CheckFailed(BackupError):
    """The check has run, and ended with an error."""


class CannotStart(BackupError):
    """A Pod has lacked its image, its configuration or a node for so long that waiting will not help."""


class Readiness:
    """Its methods are obstacles for `wait_until`."""

    def __init__(self, client: ApiClient, namespace: str) -> None:
        self._client, self._namespace = client, namespace
        self._stuck_since: dict[tuple[str, int], float] = {}

    async def of_workloads(self, workloads: Sequence[tuple[Resource, str]]) -> str:
        for resource, name in workloads:
            live = await self._client.get(resource, name, namespace=self._namespace)
            if not is_ready(resource.kind, live):
                return f"{resource.kind} {name} is not ready{await self._cause()}"
        return ""

    async def of_check(self, pod: Object) -> str:
        if (live := await get_or_none(self._client, PODS, name_of(pod), key_of(pod).namespace)) is None:
            raise CheckFailed("the Pod of the check was evicted or deleted")
        status = live.get("status") or {}
        if status.get("phase") == "Failed":
            states = [entry["state"].get("terminated") or {} for entry in status.get("containerStatuses") or ()]
            ended = states[0] if states else status
            how = f"with exit code {ended['exitCode']}" if "exitCode" in ended else f"as {ended.get('reason')}"
            raise CheckFailed(f"the check ended {how}: {ended.get('message') or 'it printed nothing'}".strip())
        return "" if status.get("phase") == "Succeeded" else f"the check has not ended{await self._cause()}"

    async def _cause(self) -> str:
        """Raises CannotStart."""
        pods = [pod for pod in await list_all(self._client, PODS, self._namespace) if SESSION not in labels_of(pod)]
        troubles = [(name_of(pod), *trouble) for pod in pods for trouble in _troubles(pod)]
        permanent = {(pod, _TIMEOUTS[reason]): text for pod, reason, text in troubles if reason in _TIMEOUTS}
        self._stuck_since = {cause: self._stuck_since.get(cause, monotonic()) for cause in permanent}
        for (pod, seconds), text in permanent.items():
            if monotonic() - self._stuck_since[pod, seconds] >= seconds:
                raise CannotStart(text)
        if troubles:
            return f": {troubles[0][2]}"
        listed = await self._client.list(EVENTS, namespace=self._namespace, field_selector="type=Warning")
        last = _last_warning(
            listed["items"] or (), sorted(name_of(pod) for pod in pods if not is_ready(PODS.kind, pod))
        )
        return (
            f"; the last warning is about {last['involvedObject'].get('name')}: {last.get('message')}" if last else ""
        )


def _last_warning(events: Sequence[Object], unready: Sequence[str]) -> Object | None:
    """Prefer the first Pod that is not ready, so that the message does not alternate between replicas."""
    ordered = sorted(events, key=lambda event: event.get("lastTimestamp") or "")
    about = {(event["involvedObject"].get("kind"), event["involvedObject"].get("name")): event for event in ordered}
    others = (event for event in reversed(ordered) if event["involvedObject"].get("kind") != PODS.kind)
    return next((about[PODS.kind, name] for name in unready if (PODS.kind, name) in about), next(others, None))


def is_ready(kind: str, workload: Object) -> bool:
    status = workload.get("status") or {}
    if kind == PODS.kind:
        return status.get("phase") == "Succeeded" or objects.is_ready(workload)
    if kind == "DaemonSet":
        is_counted = bool(status.get("observedGeneration"))
        return is_counted and status.get("numberReady", 0) >= status.get("desiredNumberScheduled", 0)
    return bool(status.get("readyReplicas", 0) >= workload["spec"].get("replicas", 1))


def _troubles(pod: Object) -> Iterator[tuple[str, str]]:
    status, images = pod.get("status") or {}, {}
    for condition in status.get("conditions") or ():
        if condition["type"] == "PodScheduled" and condition["status"] == "False":
            why = condition.get("message") or condition.get("reason")
            yield _UNSCHEDULED, f"Pod {name_of(pod)} cannot be scheduled: {why}"
    for container in (*(pod["spec"].get("initContainers") or ()), *pod["spec"]["containers"]):
        images[container["name"]] = container.get("image")
    for entry in (*(status.get("initContainerStatuses") or ()), *(status.get("containerStatuses") or ())):
        waiting = (entry.get("state") or {}).get("waiting") or {}
        if (reason := waiting.get("reason")) in (None, "ContainerCreating", "PodInitializing"):
            continue
        what = f"cannot get the image {images.get(entry['name'])}" if "Image" in reason else f"waits with {reason}"
        ended = {} if "Image" in reason else (entry.get("lastState") or {}).get("terminated") or {}
        detail = ended.get("message") or waiting.get("message") or reason
        yield reason, f"container {entry['name']} of Pod {name_of(pod)} {what}: {detail.strip()}"
