"""
Decide which nodes are unneeded. Pure.

Nodes leave the simulation one after another, so two of them never count on the same free room or on each other.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from cluster.api.storage.local_volumes import HAS_KEPT_FILES, affinity_for
from cluster.machinery.objects import annotations_of, labels_of
from cluster.node_autoscaler.model import Cause, Member, Notice, Pool
from cluster.node_autoscaler.pods import belongs_to_node, eviction_obstacle, needs_place
from cluster.node_autoscaler.simulation import Simulation
from cluster.node_autoscaler.situation import Situation, time_text
from cluster.node_autoscaler.snapshot import autoscaler_annotation, is_cordoned
from cluster.scheduler.node_info import HOSTNAME_LABEL, NodeInfo
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.preemption import Budget

MAX_LEAVING = 10
"""The number of empty nodes that are removed together. Nodes with Pods are drained one at a time."""
MAX_MOVES = 500
"""A decision examines no further node after it has tried to move this many Pods. The next one continues."""


@dataclass(frozen=True, slots=True)
class _Candidate:
    pool: Pool
    member: Member
    pods: list[PodInfo]
    """The Pods that a drain would evict."""
    utilization: float


class ScaleDown:
    def __init__(self, situation: Situation, simulation: Simulation) -> None:
        self._situation, self._simulation = situation, simulation
        self._budgets: defaultdict[str, list[Budget]] = defaultdict(list)
        for budget in map(Budget.of, situation.snapshot.budgets):
            self._budgets[budget.namespace].append(budget)
        self._moves = 0

    def run(self, awaited: Collection[str], paused: Collection[str]) -> None:
        """`awaited` names the Nodes that pending Pods will use, and `paused` the pools that must not shrink."""
        situation, history = self._situation, self._situation.history
        previous, history.unneeded_since = history.unneeded_since, {}
        serving = {pool.name: self._serving(pool) for pool in situation.pools}
        spare = {pool.name: len(serving[pool.name]) - pool.minimum for pool in situation.pools}
        candidates = [
            candidate
            for pool in situation.pools
            if spare[pool.name] > 0 and pool.minimum < pool.maximum and pool.name not in paused
            for candidate in self._candidates(pool, [m for m in serving[pool.name] if m.name not in awaited])
        ]

        def order(candidate: _Candidate) -> tuple[float, ...]:
            name = candidate.member.name
            last_failure, _ = history.unmovable.get(name, (0.0, ""))
            return bool(candidate.pods), previous.get(name, situation.now), last_failure, candidate.utilization

        may_drain = not situation.leaving
        for candidate in sorted(candidates, key=order):
            pool, name = candidate.pool, candidate.member.name
            if not spare[pool.name] or not self._take_out(candidate):
                continue
            spare[pool.name] -= 1
            history.unneeded_since[name] = previous.get(name, situation.now)
            due = self._due(pool, name)
            if situation.now >= due and (may_drain if candidate.pods else len(situation.leaving) < MAX_LEAVING):
                self._remove(candidate)
                may_drain = False
            else:
                situation.explain(pool, f"{name} is unneeded and will be removed after {time_text(due)}.")

    def _serving(self, pool: Pool) -> list[Member]:
        situation = self._situation
        starting = situation.history.starting_since
        return [m for m in situation.staying(pool) if m.name not in starting and situation.is_healthy(m)]

    def _candidates(self, pool: Pool, members: list[Member]) -> Iterator[_Candidate]:
        """Yield the members that are little used, newest first."""
        for member in reversed(members):
            if is_cordoned(self._situation.nodes[member.name]):
                self._situation.explain(pool, f"Keeping {member.name}: it is cordoned.")
                continue
            node = self._simulation.state.ready[member.name]
            pods = [pod for pod in node.pods.values() if not pod.terminating and not belongs_to_node(pod.pod)]
            utilization = _utilization(node)
            if not pods or utilization < self._situation.policy.utilization_threshold:
                yield _Candidate(pool, member, pods, utilization)

    def _take_out(self, candidate: _Candidate) -> bool:
        """Remove the Node from the simulation and return True, or explain why it stays."""
        name, unmovable = candidate.member.name, self._situation.history.unmovable
        obstacle = self._obstacle(candidate)
        if not obstacle and self._moves >= MAX_MOVES:
            _, obstacle = unmovable.get(name, (0.0, ""))
        elif not obstacle:
            obstacle = self._move_pods(name)
            if not obstacle:
                unmovable.pop(name, None)
                return True
            unmovable[name] = (self._situation.now, obstacle)
        if obstacle:
            self._situation.explain(candidate.pool, f"Keeping {name}: {obstacle}.")
        return False

    def _obstacle(self, candidate: _Candidate) -> str:
        situation = self._situation
        if autoscaler_annotation(situation.nodes[candidate.member.name], "scale-down-disabled") == "true":
            return "it is annotated with scale-down-disabled"
        if HAS_KEPT_FILES in annotations_of(situation.nodes[candidate.member.name]):
            return "it has the files of a deletion that can be undone"
        for pod in candidate.pods:
            if obstacle := eviction_obstacle(pod, self._budgets[pod.key.namespace], situation.now):
                return f"Pod {pod.key} {obstacle}"
        return situation.data_obstacle(candidate.member) or situation.replica_obstacle(candidate.member)

    def _move_pods(self, name: str) -> str:
        """Move a Node's Pods to other Nodes. If that fails, undo it and return the reason."""
        pods, nodes = self._simulation.remove_node(name), self._situation.nodes
        switching = [claim for claim in self._situation.replicated if claim.record.node == name]
        for claim in switching:
            host = labels_of(nodes[claim.record.replica]).get(HOSTNAME_LABEL, claim.record.replica)
            self._simulation.set_volume(
                {**claim.volume, "spec": {**claim.volume["spec"], "nodeAffinity": affinity_for(host)}}
            )
        for pod in sorted(filter(needs_place, pods), key=lambda pod: (bool(pod.shape.affinity), pod.key)):
            self._moves += 1
            if not self._simulation.schedule(pod):
                for claim in switching:
                    self._simulation.set_volume(claim.volume)
                self._simulation.restore_node(nodes[name], pods)
                return f"Pod {pod.key} fits no other node"
        return ""

    def _due(self, pool: Pool, name: str) -> float:
        history, policy = self._situation.history, self._situation.policy
        due, last_growth = history.unneeded_since[name] + policy.unneeded_time, history.pools[pool.name].last_growth
        return due if last_growth is None else max(due, last_growth + policy.delay_after_add)

    def _remove(self, candidate: _Candidate) -> None:
        reason = "it is empty"
        if candidate.pods:
            reason = f"its Pods request {candidate.utilization:.0%} of it and fit other nodes"
        self._situation.remove(candidate.pool, candidate.member, Cause.UNNEEDED, reason)
        message = f"Evicting this Pod to remove the unneeded node {candidate.member.name}."
        self._situation.decision.notices += [Notice(pod.pod, "ScaleDown", message) for pod in candidate.pods]


def _utilization(node: NodeInfo) -> float:
    """Return the largest share of CPU or memory, or of GPUs if the Node has any, that its workloads request."""
    gpus = [name for name, total in node.allocatable.items() if total and name.endswith("/gpu")]
    requests = [pod.shape.requests for pod in node.pods.values() if needs_place(pod)]
    return max(
        sum(request.get(name, 0) for request in requests) / max(node.allocatable.get(name, 0), 1)
        for name in gpus or ("cpu", "memory")
    )
