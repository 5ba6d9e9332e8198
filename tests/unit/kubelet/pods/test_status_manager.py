"""The kubelet's Pod status patches and their retries."""

import asyncio
from typing import Any

import pytest

from cluster.api import resources
from cluster.kubelet.pods import status_manager
from cluster.kubelet.pods.status_manager import StatusWriter, status_patch
from cluster.machinery.objects import Object
from cluster.machinery.patches import strategic_merge
from cluster.machinery.status_errors import Forbidden
from tests.waiting import TIMEOUT


def test_condition_that_becomes_true_clears_its_reason() -> None:
    unready = {"type": "Ready", "status": "False", "reason": "ContainersNotReady", "message": "containers [web]"}
    gone = {"type": "DisruptionTarget", "status": "True", "reason": "Eviction", "message": "m"}
    pod = {"metadata": {"name": "p", "uid": "1"}, "status": {"conditions": [unready, gone]}}
    patch = status_patch(pod, {"conditions": [{"type": "Ready", "status": "True"}, gone]})

    merged = strategic_merge.apply(resources.PODS, pod, patch)

    assert merged["status"]["conditions"] == [{"type": "Ready", "status": "True"}, gone]


def test_a_condition_that_is_new_gets_no_nulls() -> None:
    pod = {"metadata": {"name": "p", "uid": "1"}, "status": {}}
    patch = status_patch(pod, {"conditions": [{"type": "Ready", "status": "True"}]})

    merged = strategic_merge.apply(resources.PODS, pod, patch)

    assert merged["status"]["conditions"] == [{"type": "Ready", "status": "True"}]


async def test_rejected_status_is_retried_until_pod_is_forgotten(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A replacement pod with the same name may be on another node, so the write would be rejected forever."""
    tries: asyncio.Queue[str] = asyncio.Queue()

    class Api:
        async def patch(self, _: Any, name: str, *__: Any, **___: Any) -> Object:
            tries.put_nowait(name)
            raise Forbidden("it is another node's")

    monkeypatch.setattr(status_manager, "RETRY_SECONDS", 0.01)
    writer = StatusWriter(Api(), lambda pod: pod)  # type: ignore[arg-type]
    writing = asyncio.create_task(writer.run())
    writer.put({"metadata": {"name": "p", "namespace": "ns", "uid": "1"}}, {"phase": "Failed"})
    async with asyncio.timeout(TIMEOUT):
        assert [await tries.get() for _ in range(3)] == ["p", "p", "p"]
    writer.forget("1")
    await asyncio.sleep(0.1)
    assert tries.empty()
    writing.cancel()
    await asyncio.gather(writing, return_exceptions=True)


class SlowApi:
    """A fake client whose first write completes last unless writes are serialized."""

    def __init__(self) -> None:
        self.phases: list[str] = []
        self.asked, self.resume, self.has_both = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def patch(self, _: Any, __: str, patch: Object, **___: Any) -> Object:
        if not self.asked.is_set():
            self.asked.set()
            await self.resume.wait()
        self.phases.append(patch["status"]["phase"])
        if len(self.phases) == 2:
            self.has_both.set()
        return {"metadata": {"resourceVersion": "1"}}


@pytest.mark.parametrize("is_last", [False, True])
async def test_older_status_never_overwrites_newer_one(is_last: bool) -> None:
    api, pod = SlowApi(), {"metadata": {"name": "p", "namespace": "ns", "uid": "1"}}
    writer = StatusWriter(api, lambda pod: pod)  # type: ignore[arg-type]
    writing = asyncio.create_task(writer.run())
    writer.put(pod, {"phase": "Pending"})
    await api.asked.wait()
    if is_last:
        last = asyncio.create_task(writer.write_now(pod, {"phase": "Running"}))
    else:
        writer.put(pod, {"phase": "Running"})
    await asyncio.sleep(0.05)
    api.resume.set()
    async with asyncio.timeout(TIMEOUT):
        await api.has_both.wait()
        if is_last:
            await last
    assert api.phases == ["Pending", "Running"]
    writing.cancel()
    await asyncio.gather(writing, return_exceptions=True)
