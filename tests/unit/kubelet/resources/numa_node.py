"""A Node with two NUMA nodes, and Pods that request exclusive CPUs and memory."""

from pathlib import Path
from typing import Any

from cluster.kubelet.resources.cpu_manager import CpuManager
from cluster.kubelet.resources.cpu_topology import Cpu
from cluster.kubelet.resources.exclusive_resources import ExclusiveResources
from cluster.kubelet.resources.memory_manager import MemoryManager
from cluster.machinery.objects import Object

# Two sockets with their memory, each of two cores with two threads: 0 and 4 are one core.
TOPOLOGY = {n: Cpu(n, n % 4, n % 4 // 2, n % 4 // 2) for n in range(8)}
GI = 1 << 30


def container(name: str, cpu: str, memory: str = "1Gi", **more: Any) -> Object:
    amounts = {"cpu": cpu, "memory": memory}
    return {"name": name, "resources": {"requests": amounts, "limits": amounts}, **more}


def pod(uid: str, *containers: Object, init: tuple[Object, ...] = (), quality: str = "Guaranteed") -> Object:
    spec = {"containers": list(containers), "initContainers": list(init)}
    return {"metadata": {"uid": uid, "name": uid, "namespace": "n"}, "spec": spec, "status": {"qosClass": quality}}


def cpus(folder: Path, **options: bool) -> CpuManager:
    return CpuManager(TOPOLOGY, frozenset({0}), folder / "cpu_manager_state", **options)


def exclusive(
    folder: Path, policy: str = "none", scope: str = "container", active: set[str] | None = None, **options: bool
) -> ExclusiveResources:
    memory = MemoryManager({0: 4 * GI, 1: 4 * GI}, folder / "memory_manager_state")
    return ExclusiveResources((cpus(folder, **options), memory), policy, scope, lambda: active)


def admit(managers: ExclusiveResources, candidate: Object) -> None:
    for _ in managers.place(candidate):
        pass
