"""The real scheduler on a MemoryApi, and Pods with claims for it."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

from cluster.api import resources
from cluster.scheduler.scheduler import Scheduler
from tests.fakes.memory_api import Faults, MemoryApi, MemoryClient

CLAIMS = resources.named("persistentvolumeclaims")
VOLUMES = resources.named("persistentvolumes")
LITTLE = 5.0
"""Seconds for the scheduler to become idle."""


@contextlib.asynccontextmanager
async def scheduler_of(api: MemoryApi, faults: Faults | None = None) -> AsyncIterator[MemoryClient]:
    """Run a scheduler until the block exits."""
    client = MemoryClient(api, faults, user="system:kube-scheduler")
    running = asyncio.ensure_future(Scheduler(client).run())  # type: ignore[arg-type]
    await asyncio.sleep(LITTLE)
    try:
        yield client
        assert not running.done(), running.exception()
        assert not client.refused
    finally:
        running.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await running


async def make_claim(api: MemoryApi, name: str, class_name: str, **spec: Any) -> None:
    claim_spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, **spec}
    metadata = {"name": name, "namespace": "default"}
    await api.create(CLAIMS, {"metadata": metadata, "spec": {"storageClassName": class_name, **claim_spec}})


async def make_pod(api: MemoryApi, name: str, *claims: str) -> None:
    volumes = [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims]
    spec = {"containers": [{"name": "main", "image": "v1"}], "volumes": volumes, "schedulerName": "default-scheduler"}
    await api.create(resources.PODS, {"metadata": {"name": name, "namespace": "default"}, "spec": spec})
