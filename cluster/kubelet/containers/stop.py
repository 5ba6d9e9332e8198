"""
Stopping containers: preStop hook, SIGTERM, and SIGKILL when the grace period is over.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import orjson

from cluster.clock import monotonic
from cluster.kubelet.containers.handlers import HandlerFailed
from cluster.kubelet.pods.accessors import ContainerKind, find_container
from cluster.kubelet.pods.worker_context import NodeContext
from cluster.kubelet.runtime.interface import (
    CONTAINER_TYPE_ANNOTATION,
    PRE_STOP_ANNOTATION,
    Container,
    ContainerState,
)
from cluster.machinery.objects import Object

log = logging.getLogger(__name__)

MIN_GRACE_PERIOD = 2
"""Minimum grace period in seconds. Source: upstream minimumGracePeriodInSeconds."""

Recorder = Callable[[str, str, str, str], None]
"""(container name, type, reason, message). An empty name refers to the Pod."""


async def stop_container(
    node: NodeContext,
    pod: Object | None,
    run: Container,
    *,
    grace: int,
    message: str,
    ip: str,
    record: Recorder,
    turn: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """
    Stop one container. Raises ContainerRuntimeError.

    `pod` is None for an orphan. The preStop hook comes from the container's annotation in the runtime. `turn` is
    awaited between the hook and SIGTERM, at most until the grace period ends.
    """
    if run.state not in (ContainerState.RUNNING, ContainerState.UNKNOWN):
        return
    record(run.name, "Normal", "Killing", message)
    began = monotonic()
    hook = orjson.loads(run.annotations.get(PRE_STOP_ANNOTATION) or "null")
    if hook and grace > 0 and run.state is ContainerState.RUNNING:
        container = find_container(pod, run.name) if pod is not None else None
        spec: Object = container.spec if container is not None else {"name": run.name}
        warn = partial(record, "", "Warning")
        try:
            async with asyncio.timeout(grace):
                await node.handlers.hook(hook, spec, run.id, ip, warn)
        except TimeoutError:
            log.warning("preStop hook of %s timed out after %d s", run.name, grace)
        except HandlerFailed as failure:
            # Hook output may contain secrets and Events are widely readable, so only the log includes it.
            log.warning("preStop hook of %s: %s", run.name, failure)
            record(run.name, "Warning", "FailedPreStopHook", "PreStopHook failed")
    left = grace - (monotonic() - began)
    if turn is not None and left > 0:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(left):
                await turn()
    await node.runtime.stop_container(run.id, max(grace - int(monotonic() - began), MIN_GRACE_PERIOD))


async def stop_all(
    node: NodeContext, pod: Object | None, running: Sequence[Container], *, grace: int, ip: str, record: Recorder
) -> None:
    """
    Run all preStop hooks concurrently, then stop app containers, then sidecars in reverse order.

    Raises ContainerRuntimeError.
    """
    ended = {run.id: asyncio.Event() for run in running}
    order = [c["name"] for c in (pod or {"spec": {}})["spec"].get("initContainers") or ()]

    def stopped_before(run: Container) -> list[asyncio.Event]:
        if not _is_sidecar(run):
            return []
        later = order[order.index(run.name) + 1 :] if run.name in order else []
        return [ended[r.id] for r in running if not _is_sidecar(r) or r.name in later]

    async def stop(run: Container) -> None:
        async def turn() -> None:
            for event in stopped_before(run):
                await event.wait()

        text = f"Stopping container {run.name}"
        try:
            await stop_container(node, pod, run, grace=grace, message=text, ip=ip, record=record, turn=turn)
        finally:
            ended[run.id].set()

    await asyncio.gather(*(stop(run) for run in running))


def _is_sidecar(run: Container) -> bool:
    return run.annotations.get(CONTAINER_TYPE_ANNOTATION) == ContainerKind.SIDECAR
