"""Object state metrics with kube-state-metrics names, from the controllers' informers."""

import asyncio
import contextlib
from typing import Any

from cluster.api import resources
from cluster.controller_manager.context import ManagerSettings
from cluster.controller_manager.manager import run_controllers
from cluster.controller_manager.object_series import ObjectSeries, lines_of
from tests.fakes import virtual_time
from tests.fakes.hollow_cluster import HollowCluster
from tests.fakes.memory_api import MemoryApi, MemoryClient

DASHBOARD_SERIES = {
    "Compute Resources": {
        "kube_pod_container_resource_requests", "kube_pod_container_resource_limits", "kube_pod_info",
        "kube_pod_owner", "kube_replicaset_owner", "kube_node_status_allocatable", "kube_pod_status_phase",
    },
    "Workloads": {
        "kube_deployment_spec_replicas", "kube_deployment_status_replicas_available",
        "kube_deployment_status_replicas_updated", "kube_deployment_status_observed_generation",
        "kube_deployment_metadata_generation", "kube_deployment_status_condition",
    },
    "Pods and nodes": {
        "kube_pod_container_status_restarts_total", "kube_pod_status_ready", "kube_node_info",
        "kube_node_status_condition", "kube_node_spec_unschedulable",
    },
}  # fmt: skip


def test_deployment_produces_the_series_that_dashboards_use() -> None:
    async def play() -> str:
        api = MemoryApi()
        await HollowCluster(api).start()
        series = ObjectSeries()
        assert series.text() == ""  # not the leader
        amounts = {"requests": {"cpu": "250m"}, "limits": {"memory": "64Mi"}}
        template = {
            "metadata": {"labels": {"app": "web"}},
            "spec": {"containers": [{"name": "c", "image": "v1", "resources": amounts}]},
        }
        spec: dict[str, Any] = {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": template}
        await api.create(resources.DEPLOYMENTS, {"metadata": {"name": "web", "namespace": "default"}, "spec": spec})
        client: Any = MemoryClient(api)
        controllers = "deployment,replicaset,node-lifecycle-controller"
        running = asyncio.ensure_future(
            run_controllers(client, ManagerSettings(), wanted=controllers, own_accounts=False, series=series)
        )
        await asyncio.sleep(10)
        text = series.text()
        assert series.text() == text
        running.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await running
        return text

    text = virtual_time.run(play())
    names = {line.split()[2] for line in text.splitlines() if line.startswith("# TYPE")}
    for dashboard, needed in DASHBOARD_SERIES.items():
        assert needed <= names, (dashboard, needed - names)
    assert 'kube_deployment_spec_replicas{deployment="web",namespace="default"} 2' in text
    assert text.count('resource="cpu",unit="core"} 0.25') == 2
    assert text.count('resource="memory",unit="byte"} 67108864') == 4  # a limit is a request, too


def test_label_values_are_escaped_and_incomplete_objects_are_exported() -> None:
    node = {"metadata": {"name": 'a"b'}, "spec": {"taints": [{"key": "k", "effect": "NoSchedule"}]}}
    assert lines_of("nodes", node)["kube_node_spec_taint"] == [
        'kube_node_spec_taint{node="a\\"b",key="k",value="",effect="NoSchedule"} 1'
    ]
