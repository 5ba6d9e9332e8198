"""
Terminate a pod: stop its containers within the grace period, clean up, and confirm the deletion to the API.

Every step can be retried after a failure.
"""

import asyncio
import contextlib
from pathlib import Path

from cluster.api import resources
from cluster.client.rest import delete_by_uid
from cluster.kubelet.containers.stop import Recorder, stop_all
from cluster.kubelet.pods.accessors import grace_period, log_directory, uid_of
from cluster.kubelet.pods.observed_state import PodView
from cluster.kubelet.pods.worker_context import NodeContext
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from cluster.process.file_trees import discard_tree


class GracePeriod:
    """A pod's termination grace period, which can be shortened while its containers are stopping."""

    def __init__(self) -> None:
        self._seconds: int | None = None
        self.shortened = asyncio.Event()

    def limit(self, seconds: int) -> None:
        if self._seconds is None or seconds < self._seconds:
            if self._seconds is not None:
                self.shortened.set()
            self._seconds = seconds

    def of(self, pod: Object) -> int:
        """Return the grace period in seconds: at least 1, so that containers receive SIGTERM."""
        return max(1, grace_period(pod) if self._seconds is None else self._seconds)


async def stop_pod(node: NodeContext, pod: Object, view: PodView, grace: GracePeriod, record: Recorder) -> None:
    """Stop containers and sandboxes, starting over if the grace period is shortened. Raises ContainerRuntimeError."""
    await view.refresh(pod)
    while view.observed.running:
        grace.shortened.clear()
        running = view.observed.running
        stopping = asyncio.ensure_future(stop_all(node, pod, running, grace=grace.of(pod), ip=view.ip, record=record))
        shortened = asyncio.ensure_future(grace.shortened.wait())
        try:
            await asyncio.wait({stopping, shortened}, return_when=asyncio.FIRST_COMPLETED)
            if stopping.done():
                stopping.result()
        finally:
            stopping.cancel()
            shortened.cancel()
            await asyncio.gather(stopping, shortened, return_exceptions=True)
        await view.refresh(pod)
    for sandbox in view.observed.sandboxes:
        await node.runtime.stop_sandbox(sandbox.id)
    await view.refresh(pod)


async def clean_up_pod(node: NodeContext, pod: Object, view: PodView) -> None:
    """Remove the pod's containers, sandboxes and logs. Raises ContainerRuntimeError."""
    for run in view.observed.containers:
        if run.id:
            await node.runtime.remove_container(run.id)
    for sandbox in view.observed.sandboxes:
        await node.runtime.remove_sandbox(sandbox.id)
    directory = Path(log_directory(node.settings.log_dir, pod))
    await asyncio.to_thread(discard_tree, directory)
    if node.objects is not None:
        node.objects.forget(uid_of(pod))


async def confirm_deletion(node: NodeContext, pod: Object, status: Object) -> None:
    """Write the final status and delete the Pod object with a grace period of 0. Raises ApiError."""
    await node.statuses.write_now(pod, status)
    node.statuses.forget(uid_of(pod))
    if node.client is None:
        return
    with contextlib.suppress(NotFound):
        await delete_by_uid(node.client, resources.PODS, pod, gracePeriodSeconds=0)
