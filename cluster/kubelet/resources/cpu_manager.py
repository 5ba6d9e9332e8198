"""
The static CPU manager: exclusive CPUs for Guaranteed containers with integer CPU requests.

All other containers share the remaining CPUs. Assignments survive restarts. Source: upstream pkg/kubelet/cm/cpumanager,
static policy.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from cluster.kubelet.configuration import SettingsError
from cluster.kubelet.pods.accessors import ContainerKind, PodContainer, app_containers, init_containers, uid_of
from cluster.kubelet.resources.cpu_assignment import NotEnoughCpus, take
from cluster.kubelet.resources.cpu_topology import (
    NO_CPUS,
    CpuSet,
    Topology,
    cpu_list,
    cpus_near,
    numa_nodes,
    parse_cpus,
)
from cluster.kubelet.resources.numa_hints import Hint, Nodes, hints_for
from cluster.kubelet.resources.requests_and_limits import qos_class, requests_of
from cluster.kubelet.state_files import read_state, write_state
from cluster.machinery.objects import Object

POLICY = "static"


class ResourcesRefused(Exception):
    """The node cannot allocate the pod's exclusive resources, so the pod is rejected."""

    def __init__(self, reason: str, message: str) -> None:
        super().__init__(message)
        self.reason, self.message = reason, message


class StateUnusable(SettingsError):
    """A state file does not match this machine. Drain the node, delete the file and restart the kubelet."""


def exclusive_cpu_count(pod: Object, container: Object) -> int:
    """Return the number of exclusive CPUs for a container, or 0 if it uses the shared pool."""
    if qos_class(pod) != "Guaranteed" or pod["spec"].get("resources"):
        return 0
    cpu = requests_of(container).get("cpu", 0)
    return 0 if cpu % 1000 else cpu // 1000


@dataclass(slots=True)
class CpuManager:
    topology: Topology
    reserved: CpuSet
    """CPUs that are never assigned exclusively."""
    file: Path
    full_cores: bool = False
    """The full-pcpus-only option: exclusive CPUs are allocated as complete cores."""
    strict: bool = False
    """The strict-cpu-reservation option: reserved CPUs are excluded from the shared pool."""
    _assignments: dict[str, dict[str, CpuSet]] = field(default_factory=dict)
    """By pod and container."""

    @property
    def shared(self) -> CpuSet:
        """The shared pool, for containers without exclusive CPUs."""
        return frozenset(self.topology) - self._assigned_cpus - (self.reserved if self.strict else NO_CPUS)

    @property
    def _assigned_cpus(self) -> CpuSet:
        return NO_CPUS.union(*(cpus for containers in self._assignments.values() for cpus in containers.values()))

    def of(self, uid: str, container: str) -> CpuSet:
        return self.exclusive(uid, container) or self.shared

    def exclusive(self, uid: str, container: str) -> CpuSet:
        return self._assignments.get(uid, {}).get(container, NO_CPUS)

    def _reusable(self, pod: Object) -> CpuSet:
        """Return the CPUs of the pod's init containers that no sidecar or app container holds."""
        assigned, done, kept = self._assignments.get(uid_of(pod), {}), NO_CPUS, NO_CPUS
        for item in (*init_containers(pod), *app_containers(pod)):
            if item.kind is ContainerKind.INIT:
                done |= assigned.get(item.name, NO_CPUS)
            else:
                kept |= assigned.get(item.name, NO_CPUS)
        return done - kept

    def _free(self, pod: Object) -> CpuSet:
        barred = self.reserved
        if self.full_cores:
            cores = {self.topology[cpu].core for cpu in self.reserved}
            barred = frozenset(cpu.id for cpu in self.topology.values() if cpu.core in cores)
        return (frozenset(self.topology) - self._assigned_cpus - barred) | self._reusable(pod)

    def hints(self, pod: Object, item: PodContainer) -> list[Hint] | None:
        count = exclusive_cpu_count(pod, item.spec)
        if not count:
            return None
        assigned = self._assignments.get(uid_of(pod), {}).get(item.name)
        free, reusable = (assigned, NO_CPUS) if assigned else (self._free(pod), self._reusable(pod))

        def can(nodes: Nodes) -> bool:
            near = cpus_near(self.topology, nodes)
            return len(free & near) >= count and reusable <= near

        return hints_for(numa_nodes(self.topology), lambda nodes: len(cpus_near(self.topology, nodes)) >= count, can)

    def allocate(self, pod: Object, item: PodContainer, nodes: Nodes | None) -> None:
        """Assign exclusive CPUs to a container, preferably on `nodes`. Raises ResourcesRefused or OSError."""
        count, uid = exclusive_cpu_count(pod, item.spec), uid_of(pod)
        if not count or item.name in self._assignments.get(uid, {}):
            return
        free, reusable = self._free(pod), self._reusable(pod)
        self._check_cores(count, free)
        if len(reusable) >= count:
            free = reusable  # leave the other CPUs to other pods
        try:
            near = free & cpus_near(self.topology, nodes) if nodes is not None else NO_CPUS
            taken = take(self.topology, near, min(count, len(near)))
            taken |= take(self.topology, free - taken, count - len(taken))
        except NotEnoughCpus as error:
            text = f"Allocate failed due to {error}, which is unexpected"
            raise ResourcesRefused("UnexpectedAdmissionError", text) from error
        self._assignments.setdefault(uid, {})[item.name] = taken
        self.save()

    def _check_cores(self, count: int, free: CpuSet) -> None:
        if not self.full_cores:
            return
        threads = len(self.topology) // len({cpu.core for cpu in self.topology.values()})
        if count % threads:
            text = f"requested {count} cpus not multiple cpus per core = {threads}"
        elif count > len(free):
            text = (
                f"not enough free physical CPUs: available physical CPUs = {len(free)}, "
                f"requested CPUs = {count}, CPUs per core = {threads}"
            )
        else:
            return
        raise ResourcesRefused("SMTAlignmentError", f"SMT Alignment Error: {text}")

    def retain_only(self, pods: Collection[str]) -> None:
        """Release the CPUs of all pods except these. Raises OSError."""
        if gone := self._assignments.keys() - set(pods):
            for uid in gone:
                del self._assignments[uid]
            self.save()

    def load(self) -> None:
        """Load the state file. Blocking. Raises StateUnusable."""
        try:
            if (state := read_state(self.file)) is None:
                return
            assignments = {
                uid: {name: parse_cpus(cpus) for name, cpus in containers.items()}
                for uid, containers in (state.get("entries") or {}).items()
            }
            known = parse_cpus(state["defaultCpuSet"])
            policy = state["policyName"]
        except (OSError, ValueError, KeyError, AttributeError) as error:
            raise StateUnusable(f"cannot read {self.file}: {error}") from error
        if policy != POLICY:
            raise StateUnusable(f'{self.file} was written for policy "{policy}", not "{POLICY}"')
        self._assignments = assignments
        if known | self._assigned_cpus | (self.reserved if self.strict else NO_CPUS) != frozenset(self.topology):
            raise StateUnusable(
                f'current set of available CPUs "{cpu_list(self.topology)}" doesn\'t match with CPUs in {self.file}'
            )

    def save(self) -> None:
        """Write the state file. Blocking, but the file is small. Raises OSError."""
        entries = {
            uid: {n: cpu_list(cpus) for n, cpus in assigned.items()} for uid, assigned in self._assignments.items()
        }
        write_state(self.file, {"policyName": POLICY, "defaultCpuSet": cpu_list(self.shared), "entries": entries})


def containers_in_order(pod: Object) -> Iterator[PodContainer]:
    yield from init_containers(pod)
    yield from app_containers(pod)
