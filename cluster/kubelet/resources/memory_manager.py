"""
The Static memory manager: assigns the memory of Guaranteed pods to NUMA nodes.

A NUMA node serves either single-node containers or the containers of exactly one node set. Assignments survive
restarts. Source: upstream pkg/kubelet/cm/memorymanager, Static policy.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from cluster.kubelet.pods.accessors import ContainerKind, PodContainer, uid_of
from cluster.kubelet.resources.cpu_manager import ResourcesRefused, StateUnusable
from cluster.kubelet.resources.numa_hints import Hint, Nodes, hints_for, sets_of
from cluster.kubelet.resources.requests_and_limits import qos_class, requests_of
from cluster.kubelet.state_files import read_state, write_state
from cluster.machinery.objects import Object

POLICY = "Static"


@dataclass(frozen=True, slots=True)
class Block:
    nodes: Nodes
    size: int
    """Bytes."""
    is_init: bool
    """Whether the block belongs to an init container, so that the pod's later containers can reuse it."""


@dataclass(slots=True)
class MemoryManager:
    capacity: Mapping[int, int]
    """Allocatable bytes per NUMA node."""
    file: Path
    _assignments: dict[str, dict[str, Block]] = field(default_factory=dict)

    def _requested_memory(self, pod: Object, container: Object) -> int:
        if qos_class(pod) != "Guaranteed" or pod["spec"].get("resources"):
            return 0
        return requests_of(container).get("memory", 0)

    def _assigned_memory(self, nodes: Nodes, but: str = "") -> int:
        used = 0
        for uid, blocks in self._assignments.items():
            on_nodes = [block for block in blocks.values() if block.nodes == nodes and uid != but]
            first = max((block.size for block in on_nodes if block.is_init), default=0)
            used += max(first, sum(block.size for block in on_nodes if not block.is_init))
        return used

    def _has_free_memory(self, nodes: Nodes, size: int, uid: str, *, is_init: bool) -> bool:
        blocks = [block for assigned in self._assignments.values() for block in assigned.values()]
        if any(block.nodes & nodes and block.nodes != nodes for block in blocks):
            return False
        own = [block for block in self._assignments.get(uid, {}).values() if block.nodes == nodes]
        first = max((block.size for block in own if block.is_init), default=0)
        rest = sum(block.size for block in own if not block.is_init)
        needed = max(first, size) if is_init else max(first, rest + size)
        return sum(self.capacity[node] for node in nodes) - self._assigned_memory(nodes, but=uid) >= max(needed, rest)

    def hints(self, pod: Object, item: PodContainer) -> list[Hint] | None:
        size, uid = self._requested_memory(pod, item.spec), uid_of(pod)
        if not size:
            return None
        assigned, is_init = self._assignments.get(uid, {}).get(item.name), item.kind is ContainerKind.INIT

        def can(nodes: Nodes) -> bool:
            return (
                nodes == assigned.nodes
                if assigned is not None
                else self._has_free_memory(nodes, size, uid, is_init=is_init)
            )

        all_nodes = frozenset(self.capacity)
        return hints_for(all_nodes, lambda nodes: sum(self.capacity[node] for node in nodes) >= size, can)

    def allocate(self, pod: Object, item: PodContainer, nodes: Nodes | None) -> None:
        """Assign a container's memory to NUMA nodes that include `nodes`. Raises ResourcesRefused or OSError."""
        size, uid = self._requested_memory(pod, item.spec), uid_of(pod)
        if not size or item.name in self._assignments.get(uid, {}):
            return
        is_init = item.kind is ContainerKind.INIT
        around = [node_set for node_set in sets_of(frozenset(self.capacity)) if (nodes or frozenset()) <= node_set]
        chosen = next(
            (node_set for node_set in around if self._has_free_memory(node_set, size, uid, is_init=is_init)), None
        )
        if chosen is None:
            message = "[memorymanager] failed to find NUMA nodes that have the memory"
            raise ResourcesRefused("UnexpectedAdmissionError", f"Allocate failed due to {message}, which is unexpected")
        self._assignments.setdefault(uid, {})[item.name] = Block(chosen, size, is_init)
        self.save()

    def of(self, uid: str, container: str) -> Nodes | None:
        """Return the container's NUMA nodes, or None if it is not pinned."""
        block = self.block(uid, container)
        return None if block is None else block.nodes

    def block(self, uid: str, container: str) -> Block | None:
        return self._assignments.get(uid, {}).get(container)

    def retain_only(self, pods: Collection[str]) -> None:
        """Release the memory of all pods except these. Raises OSError."""
        if gone := self._assignments.keys() - set(pods):
            for uid in gone:
                del self._assignments[uid]
            self.save()

    def load(self) -> None:
        """Load the state file. Blocking. Raises StateUnusable."""
        try:
            if (state := read_state(self.file)) is None:
                return
            policy, entries = state["policyName"], state.get("entries") or {}
            self._assignments = {
                uid: {
                    name: Block(frozenset(b["numaAffinity"]), b["size"], bool(b.get("init")))
                    for name, [b] in containers.items()
                }
                for uid, containers in entries.items()
            }
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            raise StateUnusable(f"cannot read {self.file}: {error}") from error
        if policy != POLICY:
            raise StateUnusable(f'{self.file} was written for policy "{policy}", not "{POLICY}"')

    def save(self) -> None:
        """Write the state file. Blocking, but the file is small. Raises OSError."""
        entries = {
            uid: {
                name: [{"numaAffinity": sorted(b.nodes), "type": "memory", "size": b.size, "init": b.is_init}]
                for name, b in containers.items()
            }
            for uid, containers in self._assignments.items()
        }
        write_state(self.file, {"policyName": POLICY, "entries": entries})
