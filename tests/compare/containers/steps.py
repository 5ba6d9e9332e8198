"""The steps that this suite adds to the Pod runner."""

import asyncio
from typing import Any

from cluster.api import resources
from cluster.kubelet.pods.accessors import find_container
from cluster.kubelet.resources.requests_and_limits import amounts
from cluster.machinery.objects import Object
from tests.compare.containers.view import Task, container_view
from tests.compare.node.observations import matches
from tests.compare.node.runner import STEP_SECONDS, STEPS as RUNNER_STEPS, Run
from tests.waiting import until

_STATUS_FIELDS = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")


async def observe_view(run: Run, options: Object) -> Object:
    """Observe what `container` sees once it runs. With `until`, wait for a view that matches that pattern."""
    name = options.get("container", "main")
    while (status := _running(run.pods.versions[-1] if run.pods.versions else {}, name)) is None:
        await run.pods.next_change()
    container = find_container(run.pods.versions[-1], name).spec
    tasks = run.node.host.directory / "state/io.containerd.runtime.v2.task/k8s.io"
    task, values = Task(tasks / status["containerID"].removeprefix("containerd://")), await _machine_values(run)

    def read() -> Object | None:
        view = container_view(task, container, values)
        is_started = view["command"] and view["command"][:2] != ["runc", "init"]
        if is_started and matches(options.get("until", {}), view) and view == container_view(task, container, values):
            return view
        return None

    changing = (FileNotFoundError, FileExistsError)
    view = await until(
        lambda: asyncio.to_thread(read), f"the view {options}", STEP_SECONDS, interval=0.3, ignore=changing
    )
    return {**view, "status": {field: status.get(field) for field in ("user", "volumeMounts")}}


def _running(pod: Object, name: str) -> Object | None:
    statuses = (status for field in _STATUS_FIELDS for status in pod.get("status", {}).get(field, ()))
    return next((status for status in statuses if status["name"] == name and "running" in status["state"]), None)


async def _machine_values(run: Run) -> dict[str, str]:
    node = await run.node.api.client.get(resources.NODES, run.node.name)
    allocatable = amounts(node["status"]["allocatable"])
    return {str(allocatable[name]): f"$NODE_{name.upper()}" for name in ("cpu", "memory", "ephemeral-storage")}


async def observe_event(run: Run, reason: str) -> str:
    """Observe the first Event with this reason."""
    event = run.events.versions[await run.events.index_of({"reason": reason})]
    return f"{event['type']}: {event['message']}"


async def observe_start(run: Run, _: Any) -> bool:
    """Observe whether the Pod's only container starts."""
    while True:
        for event in run.events.versions:
            if event["reason"] in ("Started", "Failed", "FailedCreatePodSandBox"):
                return event["reason"] == "Started"
        await run.events.next_change()


async def bind(run: Run, name: str) -> None:
    """Bind a claim to the volume that it names, as the controller manager would."""
    client, claims = run.node.api.client, resources.named("persistentvolumeclaims")
    claim = await client.get(claims, name, namespace=run.namespace)
    reference = {field: claim["metadata"][field] for field in ("name", "namespace", "uid")}
    await client.patch(
        resources.named("persistentvolumes"), claim["spec"]["volumeName"], {"spec": {"claimRef": reference}}
    )
    status = {"phase": "Bound", "capacity": claim["spec"]["resources"]["requests"]}
    await client.patch(claims, name, {"status": status}, namespace=run.namespace, subresource="status")


STEPS = {**RUNNER_STEPS, "view": observe_view, "event": observe_event, "starts": observe_start, "bind": bind}
