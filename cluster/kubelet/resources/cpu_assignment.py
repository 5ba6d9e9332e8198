"""
Select a container's exclusive CPUs: full sockets, then full cores, then threads of partly used cores. No I/O.

Source: upstream pkg/kubelet/cm/cpumanager/cpu_assignment.go, takeByTopologyNUMAPacked.
"""

from collections import Counter, defaultdict
from collections.abc import Callable

from cluster.kubelet.resources.cpu_topology import Cpu, CpuSet, Topology, numa_nodes


class NotEnoughCpus(Exception):
    """The node has fewer free CPUs than a container needs."""


def take(topology: Topology, available: CpuSet, count: int) -> CpuSet:
    """Select `count` of the available CPUs. Raises NotEnoughCpus."""
    if len(available) < count:
        text = f"not enough cpus available to satisfy request: requested={count}, available={len(available)}"
        raise NotEnoughCpus(text)
    taken: set[int] = set()

    def outer(cpu: Cpu) -> int:
        return cpu.numa if by_numa else cpu.socket

    def inner(cpu: Cpu) -> int:
        return cpu.socket if by_numa else cpu.numa

    by_numa = len({cpu.socket for cpu in topology.values()}) >= len(numa_nodes(topology))
    steps: tuple[Callable[[Cpu], int], ...] = (outer, inner, lambda cpu: cpu.core)
    for part_of in steps:  # take completely free units while they fit
        size = Counter(map(part_of, topology.values()))
        free = _free_cpus_by_unit(topology, available - taken, part_of)
        for part in _units_most_used_first(topology, available - taken, outer, inner, part_of):
            if len(free[part]) == size[part] <= count - len(taken):
                taken |= free[part]
    rest = available - taken
    for core in _units_most_used_first(topology, rest, outer, inner, lambda cpu: cpu.core):
        threads = sorted(cpu for cpu in rest if topology[cpu].core == core)
        taken.update(threads[: count - len(taken)])
    return frozenset(taken)


def _free_cpus_by_unit(topology: Topology, free: CpuSet, part_of: Callable[[Cpu], int]) -> dict[int, set[int]]:
    by_unit: dict[int, set[int]] = defaultdict(set)
    for cpu in free:
        by_unit[part_of(topology[cpu])].add(cpu)
    return by_unit


def _units_most_used_first(
    topology: Topology,
    free: CpuSet,
    outer: Callable[[Cpu], int],
    inner: Callable[[Cpu], int],
    part_of: Callable[[Cpu], int],
) -> list[int]:
    """Order the units with free CPUs, most used first, to keep completely free units intact."""
    sizes = [Counter(of(topology[cpu]) for cpu in free) for of in (outer, inner, part_of)]

    def rank(cpu: int) -> tuple[int, ...]:
        cpu_info = topology[cpu]
        places = (outer(cpu_info), inner(cpu_info), part_of(cpu_info))
        return tuple(
            number for size, location in zip(sizes, places, strict=True) for number in (size[location], location)
        )

    return list(dict.fromkeys(part_of(topology[cpu]) for cpu in sorted(free, key=rank)))
