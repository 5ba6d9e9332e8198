"""The scheduler's status updates for a Pod are applied in order."""

import asyncio
from typing import Any

from cluster.machinery.objects import Object
from cluster.scheduler.evictions import StatusWriter
from cluster.scheduler.pod_info import PodInfo


async def test_older_status_never_overwrites_a_newer_one() -> None:
    arrived: list[Object] = []

    class Api:
        async def patch(self, _: Any, __: str, patch: Object, **___: Any) -> None:
            await asyncio.sleep(0 if patch["number"] else 0.05)
            arrived.append(patch["number"])

    pod = PodInfo.of({"metadata": {"name": "p", "namespace": "ns", "uid": "1"}, "spec": {"containers": []}})
    writer = StatusWriter(Api(), asyncio.Semaphore(10))  # type: ignore[arg-type]
    async with asyncio.TaskGroup() as tasks:
        for number in range(3):
            tasks.create_task(writer.report(pod, {"number": number}))
    assert arrived == [0, 1, 2]
