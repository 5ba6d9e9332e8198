"""
Recover container instances that exist only in the pod's status because the runtime has lost them. No I/O.

Otherwise a container in a pod with restartPolicy Never would run twice.
"""

import dataclasses
from collections.abc import Collection
from datetime import datetime

from cluster.kubelet.pods.plan import Observation
from cluster.kubelet.runtime.interface import RESTART_COUNT_ANNOTATION, Container, ContainerState
from cluster.machinery.objects import Object

ALL_RESTARTING = "AllContainersRestarting"
LOST: Object = {
    "exitCode": 137,
    "reason": "ContainerStatusUnknown",
    "message": "The container could not be located when the pod was terminated",
}


def nanoseconds(timestamp: str | None) -> int:
    """RFC 3339 -> ns since the epoch; 0 for none."""
    return int(datetime.fromisoformat(timestamp).timestamp() * 1e9) if timestamp else 0


def with_remembered(pod: Object, observed: Observation, forgotten: Collection[str] = ()) -> Observation:
    """
    Add an exited instance for each container that the status shows as running or terminated but the runtime lacks.

    `forgotten` contains the IDs of instances that were removed to restart the entire pod.
    """
    status = pod.get("status") or {}
    if any(c["type"] == ALL_RESTARTING and c["status"] == "True" for c in status.get("conditions") or ()):
        return observed
    extra = []
    for field in ("initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"):
        for entry in status.get(field) or ():
            state = entry.get("state") or {}
            terminated = state.get("terminated")
            if state.get("running") is not None:
                terminated = {**LOST, **state["running"], "containerID": entry.get("containerID")}
            if terminated and observed.latest(entry["name"]) is None and _id(terminated) not in forgotten:
                extra.append(_exited_container(entry, terminated))
    return dataclasses.replace(observed, containers=(*observed.containers, *extra)) if extra else observed


def _id(terminated: Object) -> str:
    return str(terminated.get("containerID") or "").rpartition("//")[2]


def _exited_container(entry: Object, terminated: Object) -> Container:
    return Container(
        id=_id(terminated),
        sandbox_id="",
        name=entry["name"],
        attempt=int(entry.get("restartCount") or 0),
        state=ContainerState.EXITED,
        started_at=nanoseconds(terminated.get("startedAt")),
        finished_at=nanoseconds(terminated.get("finishedAt")),
        exit_code=int(terminated.get("exitCode") or 0),
        reason=str(terminated.get("reason") or ""),
        message=str(terminated.get("message") or ""),
        image=str(entry.get("image") or ""),
        image_id=str(entry.get("imageID") or ""),
        annotations={RESTART_COUNT_ANNOTATION: str(entry.get("restartCount") or 0)},
    )
