"""`kubectl top` and HorizontalPodAutoscalers, with real servers and fake kubelet metrics."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from cluster.api import resources
from cluster.apiserver.metrics_api import scraper
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.controller_manager.context import ManagerSettings
from cluster.controller_manager.manager import run_controllers
from cluster.single_process.control_plane import Settings, running
from cluster.single_process.hollow_nodes import HollowNodes
from tests.fakes.kubelet_metrics import FakeKubelet
from tests.kubectl import KUBECTL, needs_kubectl
from tests.waiting import until


@dataclass
class Plane:
    client: ApiClient
    kubeconfig: Path
    kubelet: FakeKubelet
    load: dict[str, float] = field(default_factory=dict)
    """The total CPU cores that each app's Pods use."""

    async def kubectl(self, *arguments: str) -> str:
        assert KUBECTL is not None
        process = await asyncio.create_subprocess_exec(
            KUBECTL,
            f"--kubeconfig={self.kubeconfig}",
            *arguments,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        out, _ = await process.communicate()
        return out.decode()


@contextlib.asynccontextmanager
async def measured(directory: Path, settings: ManagerSettings) -> AsyncIterator[Plane]:
    """Run a control plane with the Deployment controllers and one hollow node that reports metrics."""
    async with contextlib.AsyncExitStack() as stack:
        plane = await stack.enter_async_context(running(Settings(secure_port=0, hollow_nodes=1)))
        client = await stack.enter_async_context(ApiClient(load_kubeconfig(plane.kubeconfig)))

        async def cores() -> Mapping[tuple[str, str, str], float]:
            pods = (await client.list(resources.PODS))["items"]
            existing = [pod for pod in pods if (pod.get("status") or {}).get("phase") == "Running"]
            apps = [pod["metadata"]["labels"]["app"] for pod in existing]
            return {
                (pod["metadata"]["namespace"], pod["metadata"]["name"], container["name"]): measured_plane.load[app]
                / apps.count(app)
                for pod, app in zip(existing, apps, strict=True)
                for container in pod["spec"]["containers"]
            }

        measured_plane = Plane(client, plane.kubeconfig, FakeKubelet(cores))
        await stack.enter_async_context(measured_plane.kubelet.running(directory))
        await measured_plane.kubelet.serve_for(client, "node-1")
        controllers = "deployment,replicaset,horizontalpodautoscaling,serviceaccount"
        parts = [
            asyncio.ensure_future(run_controllers(client, settings, wanted=controllers, own_accounts=True)),
            asyncio.ensure_future(HollowNodes(client, 1).run()),
        ]
        try:
            yield measured_plane
        finally:
            for part in parts:
                part.cancel()
            await asyncio.gather(*parts, return_exceptions=True)


def deployment(name: str, replicas: int) -> dict[str, Any]:
    container = {"name": "main", "image": "web:1", "resources": {"requests": {"cpu": "1"}}}
    template = {"metadata": {"labels": {"app": name}}, "spec": {"nodeName": "node-1", "containers": [container]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    metadata = {"name": name, "namespace": "default"}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}


def quick(monkeypatch: pytest.MonkeyPatch) -> ManagerSettings:
    """Return settings with short sync and scrape periods."""
    monkeypatch.setattr(scraper, "PERIOD_SECONDS", 1.0)
    return ManagerSettings(
        horizontal_pod_autoscaler_sync_period=0.5,
        horizontal_pod_autoscaler_downscale_stabilization=2.0,
        horizontal_pod_autoscaler_cpu_initialization_period=0.0,
    )


@needs_kubectl
async def test_replicas_follow_the_load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with measured(tmp_path, quick(monkeypatch)) as plane:
        plane.load["web"] = 0.25
        await plane.client.create(resources.DEPLOYMENTS, deployment("web", 1))
        await plane.kubectl("autoscale", "deployment", "web", "--cpu=50%", "--min=1", "--max=4")

        async def replicas() -> int:
            return int((await plane.client.get(resources.DEPLOYMENTS, "web", namespace="default"))["spec"]["replicas"])

        async def message(text: str) -> str:
            description = await plane.kubectl("describe", "hpa", "web")
            return description if text in description else ""

        async def measured_pod() -> list[str]:
            shown = await plane.kubectl("top", "pods", "--containers", "--no-headers")
            return shown.split() if "main" in shown else []

        pod = await until(measured_pod, "the pod is measured", timeout=60)
        assert (pod[0][:4], pod[1], pod[3]) == ("web-", "main", "64Mi")
        assert 200 <= int(pod[2].removesuffix("m")) <= 300
        assert "node-1" in await plane.kubectl("top", "nodes")
        await until(lambda: message("ValidMetricFound"), "its load is known", timeout=60)

        plane.load["web"] = 2.0
        up = "New size: 4; reason: cpu resource utilization (percentage of request) above target"
        await until(lambda: message(up), "there are more for a high load", timeout=60)
        assert await replicas() == 4

        plane.load["web"] = 0.25
        await until(
            lambda: message("New size: 1; reason: All metrics below target"), "there is one for a low load", timeout=60
        )
        assert await replicas() == 1
