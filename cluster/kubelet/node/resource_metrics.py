"""
/metrics/resource: the few counters that metrics servers scrape, in Prometheus' text format. Pure.

Source of names and labels: upstream pkg/kubelet/metrics/collectors/resource_metrics.go.
"""

from collections.abc import Mapping, Sequence

from cluster import prometheus_text
from cluster.kubelet.node.stats import NodeUsage, Running
from cluster.kubelet.runtime.interface import ContainerUsage

_TEXTS = {
    "node_cpu_usage_seconds_total": ("counter", "CPU time that the node has used, in core-seconds."),
    "node_memory_working_set_bytes": ("gauge", "Working set of the node."),
    "node_swap_usage_bytes": ("gauge", "Swap that the node uses."),
    "container_start_time_seconds": ("gauge", "When the container started, in seconds since the epoch."),
    "container_cpu_usage_seconds_total": ("counter", "CPU time that the container has used, in core-seconds."),
    "container_memory_working_set_bytes": ("gauge", "Working set of the container."),
    "container_swap_usage_bytes": ("gauge", "Swap that the container uses."),
    "pod_cpu_usage_seconds_total": ("counter", "CPU time that the Pod has used, in core-seconds."),
    "pod_memory_working_set_bytes": ("gauge", "Working set of the Pod."),
    "pod_swap_usage_bytes": ("gauge", "Swap that the Pod uses."),
    "resource_scrape_error": ("gauge", "1 when the containers could not be measured, else 0."),
}


def resource_metrics(node: NodeUsage, running: Sequence[Running], usage: Mapping[str, ContainerUsage] | None) -> str:
    """Render the metrics. `usage` is keyed by container ID, or None if the runtime did not report it."""
    samples: dict[str, list[str]] = {name: [] for name in _TEXTS}

    def add_sample(name: str, labels: Mapping[str, str], value: float, nanoseconds: int = 0) -> None:
        samples[name].append(prometheus_text.sample(name, labels, value, nanoseconds // 1_000_000))

    add_sample("node_cpu_usage_seconds_total", {}, node.cpu_nanoseconds / 1e9, node.timestamp)
    add_sample("node_memory_working_set_bytes", {}, node.memory_working_set, node.timestamp)
    add_sample("node_swap_usage_bytes", {}, node.swap_usage, node.timestamp)
    pods: dict[tuple[str, str], list[ContainerUsage]] = {}
    for pod, container in running:
        used = (usage or {}).get(container.id)
        if used is None:
            continue
        metadata = pod["metadata"]
        pods.setdefault((metadata["namespace"], metadata["name"]), []).append(used)
        labels = {"container": container.name, "namespace": metadata["namespace"], "pod": metadata["name"]}
        add_sample("container_start_time_seconds", labels, container.started_at / 1e9)
        add_sample("container_cpu_usage_seconds_total", labels, used.cpu_nanoseconds / 1e9, used.timestamp)
        add_sample("container_memory_working_set_bytes", labels, used.memory_working_set, used.timestamp)
        if used.swap_usage is not None:
            add_sample("container_swap_usage_bytes", labels, used.swap_usage, used.timestamp)
    for (namespace, name), parts in pods.items():
        labels, at = {"namespace": namespace, "pod": name}, max(part.timestamp for part in parts)
        add_sample("pod_cpu_usage_seconds_total", labels, sum(part.cpu_nanoseconds for part in parts) / 1e9, at)
        add_sample("pod_memory_working_set_bytes", labels, sum(part.memory_working_set for part in parts), at)
        if any(part.swap_usage is not None for part in parts):
            add_sample("pod_swap_usage_bytes", labels, sum(part.swap_usage or 0 for part in parts), at)
    add_sample("resource_scrape_error", {}, int(usage is None))
    lines = []
    for name, (kind, text) in _TEXTS.items():
        if samples[name]:
            lines += prometheus_text.family(name, kind, samples[name], text)
    return prometheus_text.page(lines)
