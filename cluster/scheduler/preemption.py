"""
Plan a preemption: choose the Node and the Pods to evict for a higher-priority Pod.

Pure. As many lower-priority Pods as possible are spared, starting with those whose disruption budget would be violated.
Source: kube-scheduler, framework/preemption, plugins/defaultpreemption.
"""

import heapq
import random
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from cluster.machinery.labels import Selector, selector_of
from cluster.machinery.objects import Object, condition_of, key_of
from cluster.machinery.timestamps import parse_time
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.equivalence import EquivalenceClass
from cluster.scheduler.node_info import NodeInfo
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.profile import Profile
from cluster.scheduler.what_if import Veto

NOT_HELPFUL = "Preemption is not helpful for scheduling"
NO_VICTIMS = "No preemption victims found for incoming pod"
PREEMPTED = "PreemptionByScheduler"
Reasons = tuple[str, ...]
_SHIFT = 2**31
"""Added to priorities in sums, so that more victims weigh more even when their priorities are negative."""


@dataclass(frozen=True, slots=True)
class Budget:
    """A PodDisruptionBudget: how many of its Pods may still be disrupted."""

    namespace: str
    selector: Selector
    allowed: int
    disrupted: frozenset[str] = frozenset()
    """Names of Pods whose eviction is already counted."""

    @staticmethod
    def of(budget: Object) -> "Budget":
        status = budget.get("status") or {}
        return Budget(
            key_of(budget).namespace,
            selector_of((budget.get("spec") or {}).get("selector")),
            int(status.get("disruptionsAllowed") or 0),
            frozenset(status.get("disruptedPods") or ()),
        )

    def covers(self, pod: PodInfo) -> bool:
        return (
            self.namespace == pod.key.namespace
            and not self.selector.empty
            and self.selector.matches(pod.labels)
            and pod.key.name not in self.disrupted
        )


@dataclass(frozen=True, slots=True)
class Preemption:
    """A set of Pods to evict from one Node."""

    node_name: str
    victims: tuple[PodInfo, ...]
    """The victims, highest priority first."""
    violations: int
    """The number of evictions that violate a disruption budget."""
    harm: tuple[float, ...]
    """Sort key, lower is better: violations, highest priority, sum of priorities, victim count, running time."""


def ineligible(pod: PodInfo, equivalence: EquivalenceClass, node: NodeInfo | None, veto: Veto | None = None) -> str:
    """
    Return why the Pod may not preempt others now, or "" if it may.

    Args:
        node: the Node nominated by an earlier preemption.
    """
    if (pod.pod.get("spec") or {}).get("preemptionPolicy") == "Never":
        return "not eligible due to preemptionPolicy=Never."
    if node is None:
        return ""
    rejected = equivalence.refusal_now(pod, node.name, veto)
    if rejected is not None and rejected.final:
        return ""
    if any(other.priority < pod.priority and _is_terminating_by_preemption(other) for other in node.pods.values()):
        return "not eligible due to a terminating pod on the nominated node."
    return ""


def _is_terminating_by_preemption(pod: PodInfo) -> bool:
    target = condition_of(pod.pod, "DisruptionTarget")
    return pod.terminating and (target.get("status"), target.get("reason")) == ("True", PREEMPTED)


class Preemptor:
    """
    Finds victims for an equivalence class, or for a single Pod that has its own extra filter.

    A Node's result is cached until the Node changes. Each Pod evaluates a sample of the Nodes; once all are known, the
    cost per Pod depends only on what changed.
    """

    def __init__(
        self,
        equivalence: EquivalenceClass,
        state: ClusterState,
        profile: Profile,
        rng: random.Random,
        veto: Veto | None = None,
    ) -> None:
        self._equivalence, self._state, self._profile, self._rng, self._veto = equivalence, state, profile, rng, veto
        self._results: dict[str, Preemption | Reasons] = {}
        self._best: list[tuple[tuple[float, ...], float, Preemption]] = []
        """A heap ordered by harm, including stale entries."""
        self._unseen: dict[str, None] = {}
        self._budgets: Sequence[Budget] = ()
        self._generation = -1

    def plan(self, pod: PodInfo, budgets: Sequence[Budget]) -> Preemption | str:
        """Return the least harmful preemption, or upstream's message if there is none."""
        self._refresh(pod, budgets)
        nodes = len(self._state.ready)
        wanted = max(nodes * self._profile.candidate_percentage // 100, self._profile.candidates)
        while self._unseen:
            best = self._least_harmful() if wanted <= 0 else None
            if best is not None and not best.violations:
                break
            name = next(iter(self._unseen))
            del self._unseen[name]
            wanted -= self._evaluate(pod, name)
        best = self._least_harmful()
        if best is not None:
            return best
        rejected = (result for result in self._results.values() if not isinstance(result, Preemption))
        reasons = Counter(reason for result in rejected for reason in result)
        listed = ", ".join(sorted(f"{count} {reason}" for reason, count in reasons.items()))
        return f"0/{nodes} nodes are available: {listed}."

    def _refresh(self, pod: PodInfo, budgets: Sequence[Budget]) -> None:
        state = self._state
        # With inter-Pod rules, a change on one Node can invalidate the results of others.
        same = budgets is self._budgets and not self._equivalence.depends_on_other_nodes and self._generation >= 0
        changed = state.changed_since(self._generation) if same else None
        self._generation, self._budgets = state.generation, budgets
        if changed is None:
            order = state.order()
            start = self._rng.randrange(len(order))
            self._unseen = dict.fromkeys([*order[start:], *order[:start]])
            self._results.clear()
            self._best.clear()
            return
        for name in changed:
            if name not in self._unseen:
                self._evaluate(pod, name)

    def _evaluate(self, pod: PodInfo, name: str) -> bool:
        """Evaluate one Node and return whether preemption can succeed there."""
        node = self._state.ready.get(name)
        if node is None:
            self._results.pop(name, None)
            return False
        rejected = self._equivalence.refusal_of(name, self._veto)
        helps = rejected is not None and not rejected.final
        result = victims_on(pod, node, self._equivalence, self._budgets, self._veto) if helps else (NOT_HELPFUL,)
        self._results[name] = result
        if not isinstance(result, Preemption):
            return False
        heapq.heappush(self._best, (result.harm, self._rng.random(), result))
        return True

    def _least_harmful(self) -> Preemption | None:
        while self._best:
            best = self._best[0][2]
            if self._results.get(best.node_name) is best:
                return best
            heapq.heappop(self._best)
        return None


def victims_on(
    pod: PodInfo,
    node: NodeInfo,
    equivalence: EquivalenceClass,
    budgets: Sequence[Budget],
    veto: Veto | None = None,
) -> Preemption | Reasons:
    """Return the victims on this Node, or the reasons why evicting all lower-priority Pods is not enough."""
    lesser = sorted((other for other in node.pods.values() if other.priority < pod.priority), key=_importance)
    if not lesser:
        return (NO_VICTIMS,)
    node_then = equivalence.what_if(pod, node, veto)
    for other in lesser:
        node_then.remove(other)
    rejected = node_then.refusal()
    if rejected is not None:
        return rejected.reasons
    violating = _budget_violators(lesser, budgets)
    victims = set()
    # Reprieve Pods protected by a budget first, then by descending priority.
    for other in sorted(lesser, key=lambda p: p.uid not in violating):
        node_then.add(other)
        if node_then.refusal() is not None:
            node_then.remove(other)
            victims.add(other.uid)
    if not victims:
        return (f'expected at least one victim pod on node "{node.name}"',)
    leaving = tuple(other for other in lesser if other.uid in victims)
    violations = len(victims & violating)
    return Preemption(node.name, leaving, violations, _preemption_cost(leaving, violations))


def _budget_violators(pods: Iterable[PodInfo], budgets: Sequence[Budget]) -> set[str]:
    """Return the UIDs of Pods whose eviction, in this order, would violate a budget."""
    left = [budget.allowed for budget in budgets]
    violators = set()
    for pod in pods:
        for at, budget in enumerate(budgets):
            if budget.covers(pod):
                left[at] -= 1
                if left[at] < 0:
                    violators.add(pod.uid)
    return violators


def _start_time(pod: PodInfo) -> float:
    """Return the Pod's start time. A Pod that has not started sorts last."""
    started = (pod.pod.get("status") or {}).get("startTime")
    return parse_time(started).timestamp() if started else float("inf")


def _importance(pod: PodInfo) -> tuple[int, float]:
    return -pod.priority, _start_time(pod)


def _preemption_cost(victims: Sequence[PodInfo], violations: int) -> tuple[float, ...]:
    highest = victims[0].priority
    earliest = min(_start_time(victim) for victim in victims if victim.priority == highest)
    return (violations, highest, sum(v.priority + _SHIFT for v in victims), len(victims), -earliest)
