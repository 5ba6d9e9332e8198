"""Measure the cgroups and file systems of the node, its Pods and their containers. Blocking."""

import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from cluster.kubelet.node.cgroup_usage import Counters, Counts, device_number, read_counters, read_network
from cluster.kubelet.node.machine_info import existing
from cluster.kubelet.pods.accessors import uses_host_network
from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.runtime.interface import Container, ContainerUsage, Sandbox
from cluster.kubelet.volumes.statistics import file_system_usage
from cluster.kubelet.volumes.volume import VolumeUsage
from cluster.machinery.objects import Object


class RunningPod(NamedTuple):
    pod: Object
    sandbox: Sandbox
    containers: Sequence[Container]


class Cgroup(NamedTuple):
    path: str
    counters: Counters


class MeasuredContainer(NamedTuple):
    container: Container
    cgroup: Cgroup
    usage: ContainerUsage | None
    """What the runtime reports. A sandboxed runtime may have no cgroup on the node for a container."""


class MeasuredPod(NamedTuple):
    pod: Object
    sandbox: Sandbox
    cgroup: Cgroup
    sandbox_cgroup: Cgroup
    containers: Sequence[MeasuredContainer]
    interfaces: Mapping[str, Counts]
    """Empty for a Pod on the node's network."""


class FileSystem(NamedTuple):
    device: str
    """MAJOR:MINOR."""
    usage: VolumeUsage


@dataclass(frozen=True, slots=True)
class Measurements:
    root: Cgroup
    tiers: Sequence[Cgroup]
    """The cgroup of all Pods, followed by those of the QoS classes."""
    pods: Sequence[MeasuredPod]
    interfaces: Mapping[str, Counts]
    node_files: FileSystem
    image_files: FileSystem


def measure(
    tree: CgroupTree, pods: Iterable[RunningPod], usage: Mapping[str, ContainerUsage], root_dir: str, image_dir: str
) -> Measurements:
    """Read all counters. `usage` is the runtime's, by container ID. Raises OSError."""
    return Measurements(
        root=_cgroup(tree, ""),
        tiers=[_cgroup(tree, tree.place_of_tier(tier)) for tier in ("", "burstable", "besteffort")],
        pods=[_pod(tree, running, usage) for running in pods],
        interfaces=read_network(["self"]),
        node_files=_file_system(existing(root_dir)),
        image_files=_file_system(existing(image_dir or root_dir)),
    )


def _cgroup(tree: CgroupTree, place: str) -> Cgroup:
    return Cgroup(f"/{place}", read_counters(tree.directories(place)))


def _pod(tree: CgroupTree, running: RunningPod, usage: Mapping[str, ContainerUsage]) -> MeasuredPod:
    place = tree.place_of(running.pod)
    try:
        children = os.listdir(next(iter(tree.directories(place).values())))  # only the names
    except FileNotFoundError:
        children = []

    def cgroup_of(runtime_id: str) -> Cgroup:
        """With the systemd driver, the name has a prefix and a suffix."""
        return _cgroup(tree, f"{place}/{next((name for name in children if runtime_id in name), runtime_id)}")

    sandbox = cgroup_of(running.sandbox.id)
    return MeasuredPod(
        running.pod,
        running.sandbox,
        _cgroup(tree, place),
        sandbox,
        [MeasuredContainer(run, cgroup_of(run.id), usage.get(run.id)) for run in running.containers],
        {} if uses_host_network(running.pod) else read_network(sandbox.counters.processes),
    )


def _file_system(directory: Path) -> FileSystem:
    return FileSystem(device_number(directory), file_system_usage(directory))
