"""
Allocate exclusive CPUs and memory to containers at admission.

cpu_manager.py and memory_manager.py track the assignments, and numa_hints.py aligns them on NUMA nodes. Nothing happens
unless the kubelet configuration enables a policy.
"""

import asyncio
import math
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path

from cluster.kubelet.configuration import KubeletSettings, SettingsError
from cluster.kubelet.node.eviction_signals import amount_of
from cluster.kubelet.pods.accessors import ContainerKind, PodContainer, uid_of
from cluster.kubelet.resources.cpu_assignment import take
from cluster.kubelet.resources.cpu_manager import CpuManager, ResourcesRefused, containers_in_order, exclusive_cpu_count
from cluster.kubelet.resources.cpu_topology import (
    NO_CPUS,
    CpuSet,
    Topology,
    cpu_list,
    numa_nodes,
    parse_cpus,
    read_numa_memory,
    read_topology,
)
from cluster.kubelet.resources.memory_manager import Block, MemoryManager
from cluster.kubelet.resources.numa_hints import NONE, NOWHERE, Hint, Nodes, merge
from cluster.kubelet.resources.requests_and_limits import amounts, is_extended, pod_requests
from cluster.machinery.objects import Object

Managers = tuple[CpuManager | None, MemoryManager | None]


def managers_for(settings: KubeletSettings) -> Managers:
    """Create the managers that the settings enable. Blocking. Raises SettingsError or StateUnusable."""
    if settings.cpu_policy == "none" and settings.memory_policy == "None":
        return None, None
    try:
        topology, memory = read_topology(), read_numa_memory()
    except (OSError, ValueError) as error:
        raise SettingsError(
            f"cannot read the CPU and NUMA topology for the CPU and memory managers: {error}"
        ) from error
    root = Path(settings.root_dir)
    root.mkdir(parents=True, exist_ok=True)
    cpus = cpu_manager(settings, topology, root) if settings.cpu_policy == "static" else None
    memories = memory_manager(settings, memory, root) if settings.memory_policy == "Static" else None
    for manager in (cpus, memories):
        if manager is not None:
            manager.load()
    return cpus, memories


def cpu_manager(settings: KubeletSettings, topology: Topology, root: Path) -> CpuManager:
    """Create the static CPU manager. Raises SettingsError."""
    reserved = parse_cpus(settings.reserved_cpus)
    if not reserved:
        parts = (amounts(settings.system_reserved).get("cpu", 0), amounts(settings.kube_reserved).get("cpu", 0))
        if not sum(parts):
            text = "the static policy requires systemreserved.cpu + kubereserved.cpu to be greater than zero"
            raise SettingsError(f"[cpumanager] {text}")
        reserved = take(topology, frozenset(topology), min(math.ceil(sum(parts) / 1000), len(topology)))
    if not reserved <= set(topology):
        raise SettingsError(f"reservedSystemCPUs {settings.reserved_cpus}: this machine has {cpu_list(topology)}")
    options = settings.cpu_options
    return CpuManager(
        topology, reserved, root / "cpu_manager_state",
        full_cores="full-pcpus-only" in options, strict="strict-cpu-reservation" in options,
    )  # fmt: skip


def memory_manager(settings: KubeletSettings, memory: Mapping[int, int], root: Path) -> MemoryManager:
    """Create the static memory manager. Raises SettingsError."""
    kept_free = amount_of(settings.eviction_memory, sum(memory.values()))
    for reserved in (settings.system_reserved, settings.kube_reserved):
        kept_free += amounts(reserved).get("memory", 0)
    stated = sum(settings.reserved_memory.values())
    if stated != kept_free or not settings.reserved_memory.keys() <= memory.keys():
        raise SettingsError(
            f'the total amount "{stated}" of type "memory" in reservedMemory is not equal to the value "{kept_free}" '
            "determined by Node Allocatable feature, or names a NUMA node that does not exist"
        )
    capacity = {node: size - settings.reserved_memory.get(node, 0) for node, size in memory.items()}
    return MemoryManager(capacity, root / "memory_manager_state")


def pod_as_container(pod: Object) -> PodContainer:
    """Represent the pod as a single container, for topologyManagerScope `pod`."""
    sidecars = first = rest = 0
    for item in containers_in_order(pod):
        count = exclusive_cpu_count(pod, item.spec)
        if item.kind is ContainerKind.INIT:
            first = max(first, sidecars + count)
        else:
            sidecars += count if item.kind is ContainerKind.SIDECAR else 0
            rest += count
    requests = pod_requests(pod)
    total = {"cpu": str(max(first, rest)), "memory": str(requests.get("memory", 0))}
    devices = {name: str(count) for name, count in requests.items() if is_extended(name)}
    return PodContainer(ContainerKind.APP, {"name": "", "resources": {"requests": total, "limits": devices}})


class ExclusiveResources:
    def __init__(
        self,
        managers: Managers,
        policy: str,
        scope: str,
        active: Callable[[], Collection[str] | None],
        devices: Callable[[Object, PodContainer], Sequence[Sequence[Hint] | None]] = lambda _pod, _item: (),
    ) -> None:
        """
        Args:
            active: returns the UIDs of non-terminal pods, or None until all pods are known.
            devices: returns the topology hints for each device resource that a container requests.
        """
        self._cpus, self._memory = managers
        self._managers = [manager for manager in managers if manager is not None]
        self._policy, self._scope, self._active, self._devices = policy, scope, active, devices
        self.changed = asyncio.Event()
        """Set when the shared CPU pool may have changed."""

    @property
    def is_enabled(self) -> bool:
        return bool(self._managers)

    def place(self, pod: Object) -> Iterator[tuple[PodContainer, Nodes | None]]:
        """
        Allocate exclusive resources to each container in turn. Raises ResourcesRefused or OSError.

        Yield each container with the NUMA nodes for its devices, which the caller must allocate before resuming.
        """
        self.release_inactive(uid_of(pod))  # undo an attempt interrupted by a kubelet restart
        together = self._align(pod, pod_as_container(pod)) if self._scope == "pod" else None
        for item in containers_in_order(pod):
            nodes = together if self._scope == "pod" else self._align(pod, item)
            for manager in self._managers:
                manager.allocate(pod, item, nodes)
            yield item, nodes
        self.changed.set()

    def release_inactive(self, newcomer: str = "") -> None:
        """Release the resources of terminated pods and of `newcomer`. Raises OSError."""
        active = self._active()
        if active is not None:
            for manager in self._managers:
                manager.retain_only(set(active) - {newcomer})

    def _align(self, pod: Object, item: PodContainer) -> Nodes | None:
        """Merge the topology hints of all the container's resources. Raises ResourcesRefused."""
        if self._policy == NONE:
            return None
        hints = [*(manager.hints(pod, item) for manager in self._managers), *self._devices(pod, item)]
        if all(resource_hints is None for resource_hints in hints):
            return None
        all_nodes = frozenset(self._memory.capacity) if self._memory is not None else NOWHERE
        all_nodes |= numa_nodes(self._cpus.topology) if self._cpus is not None else NOWHERE
        all_nodes = all_nodes.union(*(hint.nodes or () for resource_hints in hints for hint in resource_hints or ()))
        nodes, allowed = merge(self._policy, hints, all_nodes)
        if not allowed:
            raise ResourcesRefused("TopologyAffinityError", "Resources cannot be allocated with Topology locality")
        return nodes

    def assigned(self, uid: str, container: str) -> tuple[CpuSet, Block | None]:
        """Return the container's exclusive CPUs and pinned memory."""
        cpus = self._cpus.exclusive(uid, container) if self._cpus is not None else NO_CPUS
        return cpus, self._memory.block(uid, container) if self._memory is not None else None

    def allocatable(self) -> tuple[CpuSet, Mapping[int, int]]:
        """Return the CPUs, and the bytes by NUMA node, that the managers can assign, including assigned ones."""
        cpus = frozenset(self._cpus.topology) - self._cpus.reserved if self._cpus is not None else NO_CPUS
        return cpus, self._memory.capacity if self._memory is not None else {}

    def placement(self, uid: str, container: str) -> tuple[str, str]:
        """Return the CPUs and NUMA nodes for the container's cpuset. An empty string means no change."""
        cpus = cpu_list(self._cpus.of(uid, container)) if self._cpus is not None else ""
        nodes = self._memory.of(uid, container) if self._memory is not None else None
        return cpus, cpu_list(nodes or ())
