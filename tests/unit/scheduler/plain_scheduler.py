"""
A naive reference implementation of upstream's rules, which evaluates every Node and Pod from scratch.

Tests compare the scheduler's results with it. Only the per-Node filters and scores are shared with the scheduler.
"""

import math
from collections import Counter

from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.node_info import NodeInfo
from cluster.scheduler.plugins import scores
from cluster.scheduler.plugins.default_selector import DefaultSelectors
from cluster.scheduler.plugins.filters import refusal
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.pod_terms import Spread
from cluster.scheduler.profile import DEFAULT_PROFILE, SYSTEM_SPREADS

NEAR, APART = "node(s) didn't match pod affinity rules", "node(s) didn't match pod anti-affinity rules"
UNWANTED = "node(s) didn't satisfy existing pods anti-affinity rules"
SKEWED = "node(s) didn't match pod topology spread constraints"
HOSTNAME = "kubernetes.io/hostname"


class Plain:
    def __init__(self, state: ClusterState, selectors: DefaultSelectors) -> None:
        self.state, self.selectors = state, selectors

    def _matches(self, term, pod: PodInfo) -> bool:
        namespace = pod.key.namespace
        return term.matches(namespace, pod.labels, self.state.namespace_labels.get(namespace, {}))

    def _spreads(self, pod: PodInfo) -> tuple[Spread, ...]:
        if pod.shape.spreads:
            return pod.shape.spreads
        selector = self.selectors.selector_for(pod)
        if selector is None:
            return ()
        return tuple(Spread(s.topology_key, s.max_skew, s.hard, selector) for s in SYSTEM_SPREADS)

    def _domains(self, pod: PodInfo, spread: Spread, keys, gone=frozenset()) -> Counter:
        """Count the matching Pods per topology value, including zeros, over the eligible Nodes."""
        counts: Counter = Counter()
        for node in self.state.ready.values():
            if any(key not in node.labels for key in keys) or spread.topology_key not in node.labels:
                continue
            selected = all(node.labels.get(k) == v for k, v in pod.shape.node_selector.items())
            if spread.honor_affinity and not selected:
                continue
            if spread.honor_taints and any(t["effect"] != "PreferNoSchedule" for t in node.taints):
                continue  # no Pod in these tests has tolerations
            counts[node.labels[spread.topology_key]] += sum(
                other.key.namespace == pod.key.namespace
                and not other.terminating
                and spread.selector.matches(other.labels)
                for uid, other in node.pods.items()
                if uid not in gone
            )
        return counts

    def reasons(self, pod: PodInfo, node: NodeInfo, gone=frozenset()) -> tuple[str, ...]:
        """Return why the Node rejects the Pod if the Pods in `gone` were removed; empty if it fits."""
        rejected = refusal(pod.shape, node.copy(without=gone))
        if rejected is not None:
            return rejected.reasons
        hard = [spread for spread in self._spreads(pod) if spread.hard]
        for spread in hard:
            value = node.labels.get(spread.topology_key)
            if value is None:
                return (f"{SKEWED} (missing required label)",)
            domains = self._domains(pod, spread, [s.topology_key for s in hard], gone)
            least = min(domains.values(), default=0) if len(domains) >= spread.min_domains else 0
            if domains[value] + spread.selector.matches(pod.labels) - least > spread.max_skew:
                return (SKEWED,)
        bound = [(info, p) for info, p in _bound_pods(self.state) if p.uid not in gone]

        def around(term, other_node):
            value = node.labels.get(term.topology_key)
            return value is not None and value == other_node.labels.get(term.topology_key)

        if pod.shape.affinity:
            terms = pod.shape.affinity
            if any(term.topology_key not in node.labels for term in terms):
                return (NEAR,)
            company = [(info, p) for info, p in bound if all(self._matches(term, p) for term in terms)]
            near = all(any(around(term, info) for info, _ in company) for term in terms)
            counted = any(term.topology_key in info.labels for info, _ in company for term in terms)
            if not near and (counted or not all(self._matches(term, pod) for term in terms)):
                return (NEAR,)
        if any(self._matches(term, p) and around(term, info) for term in pod.shape.anti_affinity for info, p in bound):
            return (APART,)
        if any(self._matches(term, pod) and around(term, info) for info, p in bound for term in p.shape.anti_affinity):
            return (UNWANTED,)
        return ()

    def totals(self, pod: PodInfo) -> dict[str, int]:
        """Return the score of every feasible Node."""
        nodes = [node for node in self.state.ready.values() if not self.reasons(pod, node)]
        points = {node.name: scores.own_points(pod.shape, node, DEFAULT_PROFILE) for node in nodes}
        disliked = {node.name: sum(t["effect"] == "PreferNoSchedule" for t in node.taints) for node in nodes}
        near = {node.name: self._affinity(pod, node) for node in nodes}
        crowds = self._crowds(pod, nodes)
        for node in nodes:
            name = node.name
            most = max(disliked.values())
            points[name] += 3 * (100 - (100 * disliked[name] // most if most else 0))
            low, high = min(near.values()), max(near.values())
            points[name] += 2 * (int(100 * ((near[name] - low) / (high - low))) if high > low else 0)
            known = [crowd for crowd in crowds.values() if crowd is not None]
            if name in crowds and crowds[name] is not None:
                top, least = max(known), min(known)
                points[name] += 2 * (100 * (top + least - crowds[name]) // top if top else 100)
        return points

    def _affinity(self, pod: PodInfo, node: NodeInfo) -> int:
        total = 0
        own = (*pod.shape.preferred_affinity, *pod.shape.preferred_anti_affinity)
        for info, other in _bound_pods(self.state):
            foreign = (*other.shape.affinity, *other.shape.preferred_affinity, *other.shape.preferred_anti_affinity)
            for term, about in (*((t, other) for t in own), *((t, pod) for t in foreign)):
                value = node.labels.get(term.topology_key)
                if value is not None and value == info.labels.get(term.topology_key) and self._matches(term, about):
                    total += (-1 if term.anti else 1) * (term.weight or 1)
        return total

    def _crowds(self, pod: PodInfo, nodes: list[NodeInfo]) -> dict[str, int | None]:
        soft = [spread for spread in self._spreads(pod) if not spread.hard]
        if not soft:
            return {}
        keys = [s.topology_key for s in soft] if pod.shape.spreads else []
        counted = [node for node in nodes if all(key in node.labels for key in keys)]
        crowds: dict[str, int | None] = {node.name: None for node in nodes}
        for node in counted:
            total = 0.0
            for spread in soft:
                if spread.topology_key == HOSTNAME:
                    size = len(counted)
                else:
                    size = len({other.labels.get(spread.topology_key) for other in counted})
                if spread.topology_key in node.labels:
                    domains = self._domains(pod, spread, keys)
                    total += domains[node.labels[spread.topology_key]] * math.log(size + 2) + spread.max_skew - 1
            crowds[node.name] = math.floor(total + 0.5)
        return crowds


def _bound_pods(state):
    return [(node, pod) for node in state.ready.values() for pod in node.pods.values()]
