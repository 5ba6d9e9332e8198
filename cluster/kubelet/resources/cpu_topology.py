"""The machine's CPU topology: threads, cores, sockets and NUMA nodes."""

from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass
from pathlib import Path

CpuSet = frozenset[int]
NO_CPUS: CpuSet = frozenset()


@dataclass(frozen=True, slots=True)
class Cpu:
    id: int
    core: int
    """The lowest thread ID of the core."""
    socket: int
    numa: int


Topology = Mapping[int, Cpu]


def parse_cpus(text: str) -> CpuSet:
    """Parse a CPU list such as `0-2,7`. Raises ValueError."""
    cpus: set[int] = set()
    for part in filter(None, text.strip().split(",")):
        first, _, last = part.partition("-")
        cpus.update(range(int(first), int(last or first) + 1))
    return frozenset(cpus)


def cpu_list(cpus: Iterable[int]) -> str:
    """Format CPUs as the kernel does: `0-2,7`."""
    runs: list[list[int]] = []
    for cpu in sorted(cpus):
        if runs and cpu == runs[-1][-1] + 1:
            runs[-1][1:] = [cpu]
        else:
            runs.append([cpu])
    return ",".join("-".join(map(str, run)) for run in runs)


def cpus_near(topology: Topology, nodes: Set[int]) -> CpuSet:
    return frozenset(cpu.id for cpu in topology.values() if cpu.numa in nodes)


def numa_nodes(topology: Topology) -> frozenset[int]:
    return frozenset(cpu.numa for cpu in topology.values())


def read_topology(system: Path = Path("/sys/devices/system")) -> dict[int, Cpu]:
    """The CPUs that are online. Blocking. Raises OSError, ValueError."""
    near = {
        cpu: int(node.name.removeprefix("node"))
        for node in system.glob("node/node[0-9]*")
        for cpu in parse_cpus((node / "cpulist").read_text())
    }
    topology = {}
    for cpu in parse_cpus((system / "cpu/online").read_text()):
        location = system / f"cpu/cpu{cpu}/topology"
        core = min(parse_cpus((location / "thread_siblings_list").read_text()))
        socket = max(int((location / "physical_package_id").read_text()), 0)
        topology[cpu] = Cpu(cpu, core, socket, near.get(cpu, 0))
    return topology


def read_numa_memory(system: Path = Path("/sys/devices/system")) -> dict[int, int]:
    """Bytes of each NUMA node. Blocking. Raises OSError, ValueError."""
    memory_by_node = {}
    for node in system.glob("node/node[0-9]*"):
        [total] = [line for line in (node / "meminfo").read_text().splitlines() if "MemTotal:" in line]
        memory_by_node[int(node.name.removeprefix("node"))] = int(total.split()[-2]) * 1024
    return memory_by_node
