"""
/metrics/cadvisor: container usage metrics with the labels that dashboards and alert rules expect.

Container metrics have `image` and `container` labels. Network metrics belong to the sandbox and have an empty
`container`. Source of names and labels: google/cadvisor, metrics/prometheus.go, as the kubelet sets it up.
"""

import time
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from cluster import prometheus_text
from cluster.kubelet.node.cgroup_usage import Counters, container_directories, read_counters, read_network
from cluster.kubelet.pods.accessors import uses_host_network
from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.runtime.interface import Container, ContainerUsage
from cluster.machinery.objects import Object

_PAUSE = "pause"


class Measured(NamedTuple):
    pod: Object
    container: Container
    usage: ContainerUsage | None
    cgroup: str
    counters: Counters


class SandboxNetwork(NamedTuple):
    pod: Object
    sandbox_id: str
    interfaces: Mapping[str, Mapping[str, int]]


class HighWaterMarks:
    """Keeps disk counters monotonic per container, because per-process counts drop when a process exits."""

    def __init__(self) -> None:
        self._seen: dict[str, Mapping[str, Mapping[str, int]]] = {}

    def of(self, container: str, counted: Counters) -> Counters:
        before = self._seen.get(container, {})
        disks = {
            disk: {name: max(value, before.get(disk, {}).get(name, 0)) for name, value in counts.items()}
            for disk, counts in counted.disks.items()
        }
        self._seen[container] = disks
        return replace(counted, disks=disks)

    def keep(self, containers: Iterable[str]) -> None:
        """Drop the state of all other containers."""
        self._seen = {one: self._seen[one] for one in containers if one in self._seen}


def measure(
    tree: CgroupTree,
    running: Iterable[tuple[Object, Container]],
    sandboxes: Iterable[tuple[Object, str]],
    usage: Mapping[str, ContainerUsage],
    highest: HighWaterMarks,
) -> tuple[list[Measured], list[SandboxNetwork]]:
    """Read the counters of all containers and sandboxes. Blocking: reads many small files."""
    places: dict[str, Mapping[str, Path]] = {}

    def places_of(pod: Object) -> Mapping[str, Path]:
        uid = pod["metadata"]["uid"]
        if uid not in places:
            places[uid] = tree.directories(pod)
        return places[uid]

    measured = []
    for pod, container in running:
        found = container_directories(places_of(pod), container.id)
        name = next((location.name for location in found.values()), container.id)
        cgroup = f"/{tree.place_of(pod)}/{name}"
        measured.append(
            Measured(pod, container, usage.get(container.id), cgroup, highest.of(container.id, read_counters(found)))
        )
    highest.keep(one.container.id for one in measured)
    networks = [
        SandboxNetwork(pod, sandbox, read_network(container_directories(places_of(pod), sandbox)))
        for pod, sandbox in sandboxes
        if not uses_host_network(pod)
    ]
    return measured, networks


def render(containers: Iterable[Measured], networks: Iterable[SandboxNetwork], *, cores: int, memory: int) -> str:
    """Render the metrics in the Prometheus text format."""
    samples: dict[str, list[str]] = {}

    def add_sample(name: str, labels: Mapping[str, str], value: float) -> None:
        samples.setdefault(name, []).append(prometheus_text.sample(name, dict(sorted(labels.items())), value))

    add_sample("machine_cpu_cores", {}, cores)
    add_sample("machine_memory_bytes", {}, memory)
    for pod, container, used, cgroup, counters in containers:
        metadata = pod["metadata"]
        labels = {
            "id": cgroup, "name": container.id, "image": container.image or container.image_id,
            "pod": metadata["name"], "namespace": metadata["namespace"], "container": container.name,
        }  # fmt: skip
        add_sample("container_start_time_seconds", labels, container.started_at / 1e9)
        add_sample("container_last_seen", labels, time.time())
        if used is not None:
            add_sample("container_cpu_usage_seconds_total", {**labels, "cpu": "total"}, used.cpu_nanoseconds / 1e9)
            add_sample("container_memory_working_set_bytes", labels, used.memory_working_set)
            add_sample("container_memory_usage_bytes", labels, used.memory_usage or used.memory_working_set)
        for name, value in counters.values.items():
            add_sample(f"container_{name}", labels, value)
        for device, counts in counters.disks.items():
            for name, value in counts.items():
                add_sample(f"container_{name}", {**labels, "device": device}, value)
    for pod, sandbox, interfaces in networks:
        metadata = pod["metadata"]
        labels = {
            "id": f"/{sandbox}", "name": sandbox, "image": _PAUSE, "container": "",
            "pod": metadata["name"], "namespace": metadata["namespace"],
        }  # fmt: skip
        for interface, counts in interfaces.items():
            for name, value in counts.items():
                add_sample(f"container_{name}", {**labels, "interface": interface}, value)
    return prometheus_text.page(prometheus_text.counters_and_gauges(samples))
