"""
/metrics/cadvisor: the usage of cgroups, with the labels that dashboards and alert rules expect.

The node has `id="/"`. A Pod's cgroup has `pod` but no `image`; its sandbox, which has the network metrics, has an
`image` but no `container`. Source of names and labels: google/cadvisor, metrics/prometheus.go.
"""

from collections.abc import Iterable, Mapping

import psutil

from cluster import prometheus_text
from cluster.clock import unix_time
from cluster.kubelet.node.cgroup_usage import (
    Counts,
    device_name,
    read_descriptors,
    read_disk_activity,
    read_open_file_limit,
)
from cluster.kubelet.node.measurements import Cgroup, FileSystem, MeasuredContainer, MeasuredPod, Measurements
from cluster.kubelet.node.status import MachineFacts

_Labels = Mapping[str, str]
_NO_LABELS = dict.fromkeys(("container", "image", "name", "namespace", "pod"), "")
_KINDS = {"container_memory_failcnt": "counter", "container_fs_inodes_total": "gauge"}
"""The families whose type does not follow from their name."""
_STALLS = {"some": "waiting", "full": "stalled"}


class HighWaterMarks:
    """Keeps disk counters monotonic per cgroup, because per-process counts drop when a process exits."""

    def __init__(self) -> None:
        self._seen: dict[str, Mapping[str, Counts]] = {}

    def of(self, cgroup: str, disks: Mapping[str, Counts]) -> Mapping[str, Counts]:
        before = self._seen.get(cgroup, {})
        highest = self._seen[cgroup] = {
            disk: {name: max(value, before.get(disk, {}).get(name, 0)) for name, value in counts.items()}
            for disk, counts in disks.items()
        }
        return highest

    def keep(self, cgroups: Iterable[str]) -> None:
        """Drop the state of all other cgroups."""
        self._seen = {path: self._seen[path] for path in cgroups if path in self._seen}


def render(measured: Measurements, machine: MachineFacts, sandbox_image: str, highest: HighWaterMarks) -> str:
    """Render the metrics in the Prometheus text format. Blocking."""
    page = _Page(highest)
    page.add_machine(machine)
    page.add_node(measured, machine)
    for pod in measured.pods:
        page.add_pod(pod, sandbox_image, measured.image_files)
    highest.keep(page.cgroups)
    lines = []
    for name, samples in page.samples.items():
        kind = _KINDS.get(name, "counter" if name.endswith("_total") else "gauge")
        lines += prometheus_text.family(name, kind, samples)
    return prometheus_text.page(lines)


class _Page:
    def __init__(self, highest: HighWaterMarks) -> None:
        self.samples: dict[str, list[str]] = {}
        self.cgroups: list[str] = []
        self._highest = highest

    def _add(self, labels: _Labels, counts: Counts, prefix: str = "container") -> None:
        ordered = dict(sorted(labels.items()))
        for suffix, value in counts.items():
            name = f"{prefix}_{suffix}"
            self.samples.setdefault(name, []).append(prometheus_text.sample(name, ordered, value))

    def _add_each(self, labels: _Labels, label: str, counts: Mapping[str, Counts]) -> None:
        for value, own in counts.items():
            self._add({**labels, label: value}, own)

    def add_machine(self, machine: MachineFacts) -> None:
        labels = {"boot_id": machine.boot_id, "machine_id": machine.machine_id, "system_uuid": machine.system_uuid}
        amounts = {
            "cpu_cores": machine.cpus,
            "cpu_physical_cores": psutil.cpu_count(logical=False) or machine.cpus,
            "memory_bytes": machine.memory_bytes,
            "swap_bytes": machine.swap_bytes,
        }
        self._add(labels, amounts, "machine")
        # A failed measurement fails the whole request.
        self._add({}, {"scrape_error": 0}, "machine")
        self._add({}, {"scrape_error": 0})

    def add_node(self, measured: Measurements, machine: MachineFacts) -> None:
        disks = {device: dict(counts) for device, counts in measured.root.counters.disks.items()}
        for files in (measured.node_files, measured.image_files):
            own = disks.setdefault(device_name(files.device), {})
            own |= {**_space(files), "fs_usage_bytes": files.usage.used, **read_disk_activity(files.device)}
        booted = {"start_time_seconds": psutil.boot_time()}
        labels = self._add_cgroup(measured.root, {}, {**booted, "spec_memory_limit_bytes": machine.memory_bytes}, disks)
        self._add_each(labels, "interface", measured.interfaces)
        for tier in measured.tiers:
            if tier.counters.values:
                self._add_cgroup(tier, {}, booted)

    def add_pod(self, measured: MeasuredPod, sandbox_image: str, layers: FileSystem) -> None:
        metadata = measured.pod["metadata"]
        labels = {"pod": metadata["name"], "namespace": metadata["namespace"]}
        created = {"start_time_seconds": measured.sandbox.created_at // 10**9}
        self._add_cgroup(measured.cgroup, labels, created)
        sandbox = {**labels, "name": measured.sandbox.id, "image": sandbox_image}
        self._add_each(self._add_cgroup(measured.sandbox_cgroup, sandbox, created), "interface", measured.interfaces)
        for container in measured.containers:
            self._add_container(container, labels, layers)

    def _add_container(self, measured: MeasuredContainer, pod: _Labels, layers: FileSystem) -> None:
        run, used = measured.container, measured.usage
        values: dict[str, float] = {"start_time_seconds": run.started_at // 10**9}
        if used is not None and not measured.cgroup.counters.values:
            values |= {
                "cpu_usage_seconds_total": used.cpu_nanoseconds / 1e9,
                "memory_working_set_bytes": used.memory_working_set,
                "memory_usage_bytes": used.memory_usage or used.memory_working_set,
            }
        names = {**pod, "name": run.id, "image": run.image or run.image_id, "container": run.name}
        labels = self._add_cgroup(measured.cgroup, names, values)
        if used is not None:
            layer = {**_space(layers), "fs_usage_bytes": used.writable_layer_bytes}
            self._add({**labels, "device": device_name(layers.device)}, layer)

    def _add_cgroup(
        self, cgroup: Cgroup, names: _Labels, more: Counts, disks: Mapping[str, Counts] | None = None
    ) -> _Labels:
        """Add the series of a cgroup and return its labels. `more` and `disks` take precedence over its counters."""
        labels, counters = {**_NO_LABELS, **names, "id": cgroup.path}, cgroup.counters
        values = {**counters.values, **read_descriptors(counters.processes), **more, "last_seen": int(unix_time())}
        if (seconds := values.pop("cpu_usage_seconds_total", None)) is not None:
            self._add({**labels, "cpu": "total"}, {"cpu_usage_seconds_total": seconds})
        for resource, stalls in counters.pressure.items():
            values |= {f"pressure_{resource}_{_STALLS[k]}_seconds_total": v["total"] / 1e6 for k, v in stalls.items()}
        self._add(labels, values)
        for kind, count in counters.faults.items():
            for scope in ("container", "hierarchy"):
                self._add({**labels, "failure_type": kind, "scope": scope}, {"memory_failures_total": count})
        if counters.processes and (limit := read_open_file_limit(counters.processes[0])):
            self._add({**labels, "ulimit": "max_open_files"}, {"ulimits_soft": limit})
        self.cgroups.append(cgroup.path)
        self._add_each(labels, "device", self._highest.of(cgroup.path, counters.disks) if disks is None else disks)
        return labels


def _space(files: FileSystem) -> Counts:
    usage = files.usage
    return {"fs_limit_bytes": usage.capacity, "fs_inodes_total": usage.inodes, "fs_inodes_free": usage.inodes_free}
