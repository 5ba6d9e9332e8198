"""/stats/summary, the Summary of stats.k8s.io. Source: upstream pkg/kubelet/server/stats and pkg/kubelet/stats."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import psutil

from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.node.cgroup_usage import Counters, Counts
from cluster.kubelet.node.machine_info import read_pressure
from cluster.kubelet.node.measurements import Cgroup, FileSystem, MeasuredContainer, MeasuredPod, Measurements
from cluster.kubelet.node.stats import NodeUsage, Rates
from cluster.kubelet.pods.accessors import log_directory, uid_of
from cluster.kubelet.pods.status import format_time, timestamp
from cluster.kubelet.runtime.interface import ContainerUsage, FilesystemUsage
from cluster.kubelet.volumes.disk_usage import NOTHING, DiskUse, use_below
from cluster.kubelet.volumes.statistics import usage_fields
from cluster.machinery.objects import Object

_CPU_AND_MEMORY = frozenset(
    {"name", "nodeName", "podRef", "startTime", "containers", "systemContainers", "cpu", "memory", "swap"}
)


@dataclass(frozen=True, slots=True)
class Summary:
    settings: KubeletSettings
    measured: Measurements
    node: NodeUsage
    images: FilesystemUsage | None
    volumes: Mapping[str, Sequence[Object]]
    """The statistics of volumes by Pod UID."""
    rates: Rates
    now: int
    """Nanoseconds since the epoch."""

    def document(self) -> Object:
        """Blocking. Raises OSError."""
        document = {"node": self._node(), "pods": [self._pod(pod) for pod in self.measured.pods]}
        self.rates.forget_before(self.now)
        return document

    def _timed(self, **fields: object) -> Object:
        return {"time": timestamp(self.now), **fields}

    def _node(self) -> Object:
        measured, node, tasks = self.measured, self.node, read_pressure(self.settings.root_dir)
        booted = format_time(datetime.fromtimestamp(psutil.boot_time(), UTC))
        whole, pods = self._cgroup(measured.root), self._cgroup(measured.tiers[0])
        images = DiskUse(self.images.used_bytes, self.images.used_inodes) if self.images else NOTHING
        image_files = self._files(measured.image_files, images)
        memory = {
            "availableBytes": node.memory_available,
            "usageBytes": node.memory_usage,
            "workingSetBytes": node.memory_working_set,
        }
        return {
            "nodeName": self.settings.node_name,
            "startTime": booted,
            "systemContainers": [{"name": "pods", "startTime": booted, **pods}],
            **whole,
            "cpu": {**whole["cpu"], "usageNanoCores": node.cpu_nanocores, "usageCoreNanoSeconds": node.cpu_nanoseconds},
            "memory": {**whole["memory"], **memory},
            "swap": self._timed(swapUsageBytes=node.swap_usage, swapAvailableBytes=psutil.swap_memory().free),
            "network": self._network(measured.interfaces),
            "fs": self._files(measured.node_files),
            "runtime": {"imageFs": image_files, "containerFs": image_files},
            "rlimit": self._timed(maxpid=tasks.pids_max, curproc=tasks.pids_used),
        }

    def _pod(self, measured: MeasuredPod) -> Object:
        pod = measured.pod
        containers = [self._container(pod, run, run.usage) for run in measured.containers if run.usage is not None]
        volumes = self.volumes.get(uid_of(pod), ())
        on_disk = {volume["name"] for volume in pod["spec"].get("volumes") or () if _is_on_disk(volume)}
        parts = [container[part] for container in containers for part in ("rootfs", "logs")]
        parts += [volume for volume in volumes if volume["name"] in on_disk]
        ephemeral = DiskUse(*(sum(part[field] for part in parts) for field in ("usedBytes", "inodesUsed")))
        cgroups = (measured.sandbox_cgroup, *(run.cgroup for run in measured.containers))
        return {
            "podRef": {key: pod["metadata"][key] for key in ("name", "namespace", "uid")},
            "startTime": timestamp(measured.sandbox.created_at),
            "containers": containers,
            **self._cgroup(measured.cgroup),
            **({"network": self._network(measured.interfaces)} if measured.interfaces else {}),
            "volume": volumes,
            "ephemeral-storage": self._files(self.measured.node_files, ephemeral),
            "process_stats": {"process_count": sum(len(cgroup.counters.processes) for cgroup in cgroups)},
        }

    def _container(self, pod: Object, measured: MeasuredContainer, used: ContainerUsage) -> Object:
        run, layer = measured.container, DiskUse(used.writable_layer_bytes, used.writable_layer_inodes)
        cgroup = measured.cgroup if measured.cgroup.counters.values else Cgroup(measured.cgroup.path, _counters(used))
        logs = log_usage(self.settings.log_dir, pod, run.name)
        return {
            "name": run.name,
            "startTime": timestamp(run.started_at),
            **self._cgroup(cgroup),
            "rootfs": self._files(self.measured.image_files, layer),
            "logs": self._files(self.measured.node_files, logs),
        }

    def _cgroup(self, cgroup: Cgroup) -> Object:
        counters = cgroup.counters

        def amount(name: str) -> int:
            return int(counters.values.get(name, 0))

        nanoseconds = int(counters.values.get("cpu_usage_seconds_total", 0) * 1e9)
        nanocores = self.rates.nanocores(cgroup.path, self.now, nanoseconds)
        memory = self._timed(
            usageBytes=amount("memory_usage_bytes"),
            workingSetBytes=amount("memory_working_set_bytes"),
            rssBytes=amount("memory_rss"),
            pageFaults=counters.faults.get("pgfault", 0),
            majorPageFaults=counters.faults.get("pgmajfault", 0),
        )
        if limit := amount("spec_memory_limit_bytes"):
            memory["availableBytes"] = max(0, limit - memory["workingSetBytes"])
        parts = {
            "cpu": self._timed(usageNanoCores=nanocores, usageCoreNanoSeconds=nanoseconds),
            "memory": memory,
            "swap": self._timed(swapUsageBytes=amount("memory_swap")),
        }
        for resource, stalls in counters.pressure.items():
            parts.setdefault(resource, self._timed())["psi"] = stalls
        return parts

    def _files(self, files: FileSystem, own: DiskUse | None = None) -> Object:
        usage = files.usage if own is None else files.usage._replace(used=own.bytes, inodes_used=own.inodes)
        return self._timed(**usage_fields(usage))

    def _network(self, interfaces: Mapping[str, Counts]) -> Object:
        listed = {
            name: {
                "name": name,
                "rxBytes": counts["network_receive_bytes_total"],
                "rxErrors": counts["network_receive_errors_total"],
                "txBytes": counts["network_transmit_bytes_total"],
                "txErrors": counts["network_transmit_errors_total"],
            }
            for name, counts in interfaces.items()
        }
        return self._timed(**listed.get("eth0", {"name": ""}), interfaces=list(listed.values()))


def log_usage(log_dir: str, pod: Object, container: str) -> DiskUse:
    """Blocking."""
    return use_below(Path(log_directory(log_dir, pod), container), may_have_mounts=False)


def only_cpu_and_memory(document: Object) -> Object:
    """Reduce a summary as the query parameter of this name asks."""

    def reduced(part: Object) -> Object:
        kept = {name: value for name, value in part.items() if name in _CPU_AND_MEMORY}
        return {name: list(map(reduced, value)) if isinstance(value, list) else value for name, value in kept.items()}

    return {"node": reduced(document["node"]), "pods": [reduced(pod) for pod in document["pods"]]}


def _is_on_disk(volume: Object) -> bool:
    """Return whether a volume counts as the Pod's ephemeral storage."""
    return bool(volume.get("configMap")) or (
        volume.get("emptyDir") is not None and not volume["emptyDir"].get("medium")
    )


def _counters(used: ContainerUsage) -> Counters:
    values = {
        "cpu_usage_seconds_total": used.cpu_nanoseconds / 1e9,
        "memory_usage_bytes": used.memory_usage or used.memory_working_set,
        "memory_working_set_bytes": used.memory_working_set,
        "memory_rss": used.memory_rss,
    }
    return Counters(values, faults={"pgfault": used.page_faults, "pgmajfault": used.major_page_faults})
