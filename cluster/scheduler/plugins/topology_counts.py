"""
Count the Pods that match a rule in each topology domain, such as a zone or host.

Pure. The first refresh scans all Pods by their labels; later ones process only added and removed Pods.
"""

from collections import Counter
from collections.abc import Callable, Mapping

from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.node_info import NodeInfo
from cluster.scheduler.pod_info import Mark, PodInfo

Selects = Callable[[str, Mapping[str, str]], bool]
"""Returns whether Pods with this namespace and these labels are counted."""


def _any_node(_: NodeInfo) -> bool:
    return True


class TopologyCounts:
    def __init__(
        self,
        state: ClusterState,
        topology_key: str,
        selects: Selects,
        *,
        belongs: Callable[[NodeInfo], bool] = _any_node,
        with_empty: bool = False,
        with_leaving: bool = True,
    ) -> None:
        """
        `belongs` selects the Nodes to count. Other Nodes, and those without the label, are in no domain.

        `with_empty` also tracks domains without matching Pods, for `least`. `with_leaving` counts terminating Pods.
        """
        self.topology_key = topology_key
        self.by_value: dict[str, int] = {}
        """Matching Pods by the value of the label."""
        self.total = 0
        self._state, self._selects, self._belongs = state, selects, belongs
        self._with_empty, self._with_leaving = with_empty, with_leaving
        self._members: Counter[str] = Counter()
        """The number of Nodes in `_nodes` per label value."""
        self._levels: Counter[int] = Counter()
        """The number of domains with each Pod count."""
        self._nodes: dict[str, tuple[str, int]] = {}
        """Each Node's label value and Pod count. Nodes without matching Pods are omitted unless `with_empty`."""
        self._generation = -1

    def matches(self, pod: PodInfo) -> bool:
        return self._selects(pod.key.namespace, pod.labels) and (self._with_leaving or not pod.terminating)

    def _fits(self, mark: Mark) -> bool:
        return self._selects(mark.namespace, mark.labels) and (self._with_leaving or not mark.leaving)

    def counts(self, node: NodeInfo) -> bool:
        """Return whether this Node's Pods are counted."""
        return self.topology_key in node.labels and self._belongs(node)

    def refresh(self) -> None:
        state = self._state
        if self._generation == state.generation:
            return
        changes = state.changes_since(self._generation) if self._generation >= 0 else None
        self._generation = state.generation
        if changes is None:
            self._count_all()
            return
        renewed = {name for name, mark, _ in changes if mark is None}
        for name in renewed:
            self._recount(name)
        for name, mark, sign in changes:
            if mark is not None and name not in renewed and self._fits(mark):
                self._add(name, sign)

    def _count_all(self) -> None:
        self.by_value.clear()
        self._members.clear()
        self._levels.clear()
        self._nodes.clear()
        self.total = 0
        if self._with_empty:
            for node in self._state.ready.values():
                if self.counts(node):
                    self._set(node.name, node.labels[self.topology_key], 0)
        for (namespace, _), alike in self._state.labelled.items():
            if self._selects(namespace, next(iter(alike.values()))[1].labels):
                for name, pod in alike.values():
                    if self._with_leaving or not pod.terminating:
                        self._add(name, 1)

    def _recount(self, name: str) -> None:
        """Recount a Node that was added, changed or deleted."""
        node = self._state.ready.get(name)
        self._set(name, "", None)
        if node is not None and self.counts(node):
            number = sum(map(self.matches, node.pods.values()))
            if number or self._with_empty:
                self._set(name, node.labels[self.topology_key], number)

    def _add(self, name: str, number: int) -> None:
        known = self._nodes.get(name)
        if known is None:
            node = self._state.ready.get(name)
            if self._with_empty or node is None or not self.counts(node):
                return
            known = (node.labels[self.topology_key], 0)
        value, count = known
        count += number
        self._set(name, value, count if count or self._with_empty else None)

    def _set(self, name: str, value: str, count: int | None) -> None:
        """Set a Node's count. None removes the Node."""
        before = self._nodes.pop(name, None)
        if before is not None:
            self._members[before[0]] -= 1
            self._shift(before[0], -before[1])
        if count is not None:
            self._nodes[name] = (value, count)
            self._members[value] += 1
            self._shift(value, count)

    def _shift(self, value: str, number: int) -> None:
        self.total += number
        known = self.by_value.get(value)
        if known is not None:
            self._levels[known] -= 1
            if not self._levels[known]:
                del self._levels[known]
        if not self._members[value]:
            del self._members[value], self.by_value[value]
            return
        count = self.by_value[value] = (known or 0) + number
        self._levels[count] += 1

    def least(self, value: str, more: int = 0) -> int:
        """Return the lowest Pod count of any domain, assuming `more` Pods in `value`. Requires `with_empty`."""
        if not more or value not in self.by_value:
            return min(self._levels, default=0)
        count = self.by_value[value]
        others = (level for level, domains in self._levels.items() if domains > (level == count))
        return min(count + more, min(others, default=count + more))
