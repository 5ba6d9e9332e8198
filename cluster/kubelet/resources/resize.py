"""
In-place resize of one pod: track its desired and allocated resources and apply them.

During a resize, the pod's cgroup limits are never lower than its containers'. resize_admission.py decides on the
allocation.
"""

import asyncio
from collections.abc import Callable, Sequence
from datetime import UTC, datetime

from cluster.kubelet.pods.accessors import find_container, uid_of
from cluster.kubelet.pods.status import format_time
from cluster.kubelet.pods.worker_context import NodeContext
from cluster.kubelet.resources.allocation import Granted, PodResources, enforced_resources, resources_of, with_resources
from cluster.kubelet.resources.requests_and_limits import container_resources
from cluster.kubelet.resources.resize_status import ResizeStatus
from cluster.kubelet.runtime.interface import Container
from cluster.machinery.objects import Object


class ResizeFailed(Exception):
    """The resize could not be applied. The containers keep their resources, and it is retried."""


class PodResize:
    def __init__(self, node: NodeContext, pod: Object, event: Callable[[str, str, str], None]) -> None:
        """`event` takes type, reason and message."""
        self._node, self.wanted = node, pod
        self.resources = PodResources(node.settings.pods_dir / uid_of(pod), pod)
        self.status = ResizeStatus(pod, lambda: format_time(datetime.fromtimestamp(node.clock(), UTC)), event)

    @property
    def is_wanted(self) -> bool:
        return resources_of(self.wanted) != self.resources.allocated

    def granted(self, pod: Object) -> Object:
        """Record the latest version of the pod and return it with its allocated resources."""
        self.wanted = pod
        return with_resources(pod, self.resources.allocated)

    def answer(self, refusal: str) -> bool:
        """Allocate the desired resources, or defer with the reason in `refusal`. Return whether anything changed."""
        if refusal:
            return self.status.deferred(self.wanted, refusal)
        self.resources.grant(resources_of(self.wanted))
        self.status.started(self.wanted)
        return True

    async def act(self, pod: Object, runs: Sequence[Container]) -> None:
        """Apply the allocation to running containers. Raises ResizeFailed, ContainerRuntimeError or OSError."""
        try:
            await self._act(pod, runs)
        except ResizeFailed as failure:
            self.status.failed(pod, str(failure))
            raise

    async def _act(self, pod: Object, runs: Sequence[Container]) -> None:
        node, resources = self._node, self.resources
        limits = {run.id: _memory_limit(pod, run.name, {}) for run in runs}
        old_limits = {run.id: _memory_limit(pod, run.name, resources.actuated) for run in runs}
        shrinking = {
            run.id: run.name for run in runs if limits[run.id] and not 0 < old_limits[run.id] <= limits[run.id]
        }
        if shrinking:
            used = {u.container_id: u.memory_usage or u.memory_working_set for u in await node.runtime.usage()}
            errors = [
                f'attempting to set container "{name}" memory limit ({limits[key]}) below current usage ({used[key]})'
                for key, name in shrinking.items()
                if used.get(key, 0) >= limits[key]
            ]
            if errors:
                raise ResizeFailed("; ".join(errors))
        await asyncio.to_thread(node.cgroups.widen, pod)
        for run in sorted(runs, key=lambda run: run.id not in shrinking):
            container = find_container(pod, run.name)
            if container is None:
                continue
            wanted = container_resources(pod, container.spec, node.memory_bytes, cgroup_version=node.cgroups.version)
            await node.runtime.update_resources(run.id, wanted)
            await asyncio.to_thread(resources.mark_actuated, run.name)
        await asyncio.to_thread(node.cgroups.ensure, pod)


def _memory_limit(pod: Object, name: str, granted: Granted) -> int:
    """Return the container's memory limit in bytes, or 0 if it has none."""
    resized = with_resources(pod, {**resources_of(pod), **granted})
    container = find_container(resized, name)
    return enforced_resources(resized, container.spec)[1].get("memory", 0) if container is not None else 0
