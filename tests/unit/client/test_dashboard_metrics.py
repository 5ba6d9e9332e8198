"""Each service exports the metrics that the kubernetes-mixin dashboards need."""

import pytest

from cluster.client import controller, request_metrics
from cluster.client.metrics import exposition
from cluster.kube_proxy import proxy
from cluster.kubelet import series
from cluster.scheduler import scheduler

LOADED = (controller, request_metrics, proxy, series, scheduler)
"""Importing these modules registers their metrics."""
EVERY_SERVICE = {
    "process_cpu_seconds_total", "process_resident_memory_bytes", "go_goroutines",
    "rest_client_requests_total", "rest_client_request_duration_seconds",
}  # fmt: skip
DASHBOARDS = {
    "Controller Manager": EVERY_SERVICE
    | {"workqueue_adds_total", "workqueue_depth", "workqueue_queue_duration_seconds"},
    "Scheduler": EVERY_SERVICE
    | {
        "scheduler_pod_scheduling_sli_duration_seconds", "scheduler_scheduling_algorithm_duration_seconds",
        "scheduler_scheduling_attempt_duration_seconds", "scheduler_volume_scheduling_duration_seconds",
    },
    "Proxy": EVERY_SERVICE
    | {"kubeproxy_network_programming_duration_seconds", "kubeproxy_sync_proxy_rules_duration_seconds"},
    "Kubelet": EVERY_SERVICE
    | {
        "kubelet_node_name", "kubelet_running_pods", "kubelet_running_containers", "kubelet_node_config_error",
        "kubelet_pod_start_duration_seconds", "kubelet_pod_worker_duration_seconds",
        "kubelet_pleg_relist_duration_seconds", "kubelet_pleg_relist_interval_seconds",
        "kubelet_cgroup_manager_duration_seconds", "kubelet_runtime_operations_total",
        "kubelet_runtime_operations_errors_total", "kubelet_runtime_operations_duration_seconds",
    },
}  # fmt: skip


@pytest.mark.parametrize("dashboard", DASHBOARDS)
async def test_dashboard_metrics_are_exported(dashboard: str) -> None:
    reported = {line.split()[2] for line in exposition().splitlines() if line.startswith("# TYPE")}
    assert not DASHBOARDS[dashboard] - reported
