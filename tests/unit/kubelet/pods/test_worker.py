"""Error handling of the pod worker, with the in-memory runtime."""

from pathlib import Path
from typing import Any, cast

import pytest

from cluster.client.rest import ApiClient
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.kubelet import Kubelet
from cluster.kubelet.pods.api_objects import ApiObjects
from cluster.kubelet.pods.worker import MAX_RETRY_SECONDS, RETRY_SECONDS, PodWorker
from cluster.kubelet.volumes.volume import NodeFull
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from tests.fakes.fake_runtime import FakeRuntime


def pod(**spec: Any) -> Object:
    metadata = {"name": "p", "namespace": "ns", "uid": "u"}
    return {"metadata": metadata, "spec": {"containers": [{"name": "main", "image": "i"}], **spec}}


def worker(directory: Path, status: Object | None = None) -> PodWorker:
    settings = KubeletSettings(node_name="n", root_dir=str(directory), log_dir=str(directory / "logs"))
    return PodWorker(Kubelet(settings, FakeRuntime(), None).node, {**pod(), "status": status or {}})


async def test_unexpected_error_is_logged_and_retried(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def fail(*_: Any) -> None:
        raise TypeError("unexpected failure")

    monkeypatch.setattr(PodWorker, "_sync", fail)
    tried = worker(tmp_path)
    waits = [await tried._step() for _ in range(6)]
    assert waits == [RETRY_SECONDS, 4.0, 8.0, 16.0, MAX_RETRY_SECONDS, MAX_RETRY_SECONDS]
    assert "unexpected failure" in caplog.text


async def test_pod_can_reference_objects_of_several_kinds() -> None:
    class Nothing:
        async def get(self, resource: Any, name: str, namespace: str = "") -> Object:
            raise NotFound(f"{resource.plural} {name}")

    env = [
        {"name": "A", "valueFrom": {"configMapKeyRef": {"name": "x", "key": "k"}}},
        {"name": "B", "valueFrom": {"secretKeyRef": {"name": "x", "key": "k"}}},
    ]
    named = pod(containers=[{"name": "main", "env": env}])
    snapshot = await ApiObjects(cast(ApiClient, Nothing())).snapshot(named)
    assert {(r.resource.plural, r.name): v for r, v in snapshot.items()} == {
        ("configmaps", "x"): None,
        ("secrets", "x"): None,
    }


async def test_eviction_fails_pod_with_reason(tmp_path: Path) -> None:
    evicted = worker(tmp_path)
    evicted.evict("Evicted", "The node was low on resource: memory. ", disruption="memory")
    assert evicted.is_ending
    await evicted._step()
    assert (evicted.last_status["phase"], evicted.last_status["reason"]) == ("Failed", "Evicted")
    (condition,) = [entry for entry in evicted.last_status["conditions"] if entry["type"] == "DisruptionTarget"]
    assert (condition["type"], condition["reason"]) == ("DisruptionTarget", "TerminationByKubelet")


async def test_pod_over_volume_limit_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*_: Any) -> None:
        raise NodeFull("Node has reached its volume attachment limit, rejecting pod. It has seven.")

    rejected = worker(tmp_path)
    rejected.pod["spec"]["hostNetwork"] = True
    monkeypatch.setattr(rejected.node.volumes, "set_up", refuse)
    await rejected._step()
    await rejected._step()
    assert (rejected.last_status["phase"], rejected.last_status["reason"]) == (
        "Failed",
        "VolumeAttachmentLimitExceeded",
    )
    assert rejected.last_status["message"].startswith("Pod was rejected: Node has reached its volume attachment limit")
    assert rejected.has_ended
    assert not rejected.holds_resources


async def test_restarted_kubelet_keeps_status_of_terminal_pod(tmp_path: Path) -> None:
    """A rejected pod never ran, so its status lists no containers and must not gain any."""
    rejected = {"phase": "Failed", "reason": "SysctlForbidden", "startTime": "2026-01-01T00:00:00Z"}
    pod_worker = worker(tmp_path, status=rejected)
    assert await pod_worker._end_pod() is None
    assert pod_worker.last_status == rejected
