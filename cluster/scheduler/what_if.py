"""Simulate a Node with Pods added or removed, for preemption."""

from collections.abc import Callable, Collection, Sequence

from cluster.scheduler.node_info import NodeInfo
from cluster.scheduler.plugins.affinity_and_spread import Neighbours
from cluster.scheduler.plugins.filters import Rejection, refusal
from cluster.scheduler.pod_info import PodInfo, PodShape
from cluster.scheduler.profile import Profile

Veto = Callable[[NodeInfo, Collection[str]], Rejection | None]
"""A filter specific to one Pod rather than its class. The second argument lists the UIDs of removed Pods."""


class WhatIf:
    """A simulated Node. The Pod must fit both with and without the Node's nominated Pods."""

    def __init__(
        self,
        shape: PodShape,
        profile: Profile,
        neighbours: Neighbours | None,
        node: NodeInfo,
        expected: Sequence[PodInfo],
        veto: Veto | None = None,
    ) -> None:
        self._veto = veto
        self._shape, self._profile, self._neighbours, self._node = shape, profile, neighbours, node
        self._then = node.copy(plus=expected)
        self._expected = [(pod, 1) for pod in expected]
        self._gone: dict[str, PodInfo] = {}

    def remove(self, pod: PodInfo) -> None:
        self._then.remove(pod.uid)
        self._gone[pod.uid] = pod

    def add(self, pod: PodInfo) -> None:
        """Add back a Pod that was removed."""
        self._then.add(pod)
        del self._gone[pod.uid]

    def refusal(self) -> Rejection | None:
        rejected = refusal(self._shape, self._then, self._profile)
        if rejected is None and self._veto is not None:
            rejected = self._veto(self._then, self._gone)
        if rejected is not None or self._neighbours is None:
            return rejected
        change = [(pod, -1) for pod in self._gone.values()]
        if self._expected:
            rejected = self._neighbours.refusal(self._node, [*change, *self._expected])
        return rejected or self._neighbours.refusal(self._node, change)
