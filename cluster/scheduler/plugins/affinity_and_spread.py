"""
Rules that depend on other Pods: affinity, anti-affinity and topology spread.

Pure. One `Neighbours` serves an equivalence class. It keeps counts by topology domain, so evaluating a Node is a label
lookup and simulating the removal of Pods needs no recount.
Source: kube-scheduler, framework/plugins/{interpodaffinity,podtopologyspread}.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.node_info import HOSTNAME_LABEL, NodeInfo
from cluster.scheduler.plugins.filters import Rejection, fits_labels, tolerates_node
from cluster.scheduler.plugins.topology_counts import TopologyCounts
from cluster.scheduler.pod_info import PodInfo
from cluster.scheduler.pod_terms import PodTerm, Spread
from cluster.scheduler.profile import Profile

NOT_NEAR = Rejection("InterPodAffinity", ("node(s) didn't match pod affinity rules",), True)
TOO_NEAR = Rejection("InterPodAffinity", ("node(s) didn't match pod anti-affinity rules",), False)
UNWANTED = Rejection("InterPodAffinity", ("node(s) didn't satisfy existing pods anti-affinity rules",), False)
SKEWED = Rejection("PodTopologySpread", ("node(s) didn't match pod topology spread constraints",), False)
NO_TOPOLOGY = Rejection(
    "PodTopologySpread", ("node(s) didn't match pod topology spread constraints (missing required label)",), True
)


@dataclass(frozen=True, slots=True)
class Rules:
    """The inter-Pod rules that apply to an equivalence class."""

    own: tuple[PodTerm, ...]
    spreads: tuple[Spread, ...]
    every_label: bool
    """Whether a soft constraint ignores Nodes that lack another constraint's topology label."""
    held: tuple[PodTerm, ...]
    """The terms of existing Pods that match this class."""
    matches_itself: bool
    """Whether the Pod matches all of its own required affinity terms, so that it may be the first of its group."""
    self_matches: tuple[bool, ...]
    """Whether each spread constraint counts the Pod itself."""
    namespaces_version: int
    """The version of the namespace labels; 0 if no term has a namespace selector."""
    _hash: int = field(init=False, repr=False, compare=False)
    """Cached, because the hash is needed for every Pod."""

    def __post_init__(self) -> None:
        parts = (self.own, self.spreads, self.every_label, self.held, self.matches_itself, self.self_matches)
        object.__setattr__(self, "_hash", hash(parts))

    def __hash__(self) -> int:
        return self._hash


Change = Sequence[tuple[PodInfo, int]]
"""Pods added to (1) or removed from (-1) a Node in a simulation."""


class Neighbours:
    def __init__(self, pod: PodInfo, rules: Rules, state: ClusterState, profile: Profile) -> None:
        self._state, self._rules, self._profile = state, rules, profile
        self._shape, self._namespace = pod.shape, pod.key.namespace
        near = [term for term in rules.own if not term.anti and not term.weight]
        apart = [term for term in rules.own if term.anti and not term.weight]
        self._near = [self._counts_of(term, near) for term in near]
        self._apart = [self._counts_of(term, [term]) for term in apart]
        self._preferred = [
            (-term.weight if term.anti else term.weight, self._counts_of(term, [term]))
            for term in rules.own
            if term.weight
        ]
        self._unwanted = [term for term in rules.held if term.anti and not term.weight]
        self._weighed = [(term, weight) for term in rules.held if (weight := self._weight_of(term))]
        self._hard = [self._spread_counts(spread, own) for spread, own in self._spreads(hard=True)]
        self._soft = [self._spread_counts(spread, own) for spread, own in self._spreads(hard=False)]
        self._counts = [
            *self._near,
            *self._apart,
            *(counts for _, counts in self._preferred),
            *(counts for _, _, counts in self._hard),
            *(counts for _, _, counts in self._soft),
        ]
        self.topology_keys = tuple(
            dict.fromkeys([*(c.topology_key for c in self._counts), *(term.topology_key for term in rules.held)])
        )
        soft_keys = {spread.topology_key for spread, _, _ in self._soft} - {HOSTNAME_LABEL}
        self._by_key = [
            (
                key,
                key in soft_keys,
                [counts for counts in self._counts if counts.topology_key == key],
                [term for term in rules.held if term.topology_key == key],
            )
            for key in self.topology_keys
        ]
        self.prefers = bool(self._preferred or self._weighed)
        self.filters = bool(self._near or self._apart or self._unwanted or self._hard)

    # --- set up --------------------------------------------------------------------------------------------

    def _counts_of(self, term: PodTerm, terms: Sequence[PodTerm]) -> TopologyCounts:
        """Count the Pods that match all of `terms`, by the topology key of `term`."""
        namespaces = self._state.namespace_labels

        def selects(namespace: str, labels: Mapping[str, str]) -> bool:
            among = namespaces.get(namespace, {})
            return all(term.matches(namespace, labels, among) for term in terms)

        return TopologyCounts(self._state, term.topology_key, selects)

    def _weight_of(self, term: PodTerm) -> int:
        if self._profile.ignore_preferred_terms_of_others and not self._preferred:
            return 0
        if term.anti:
            return -term.weight
        return term.weight or self._profile.hard_affinity_weight

    def _spreads(self, *, hard: bool) -> list[tuple[Spread, bool]]:
        rules = self._rules
        return [
            (spread, own) for spread, own in zip(rules.spreads, rules.self_matches, strict=True) if spread.hard is hard
        ]

    def _spread_counts(self, spread: Spread, counts_itself: bool) -> tuple[Spread, int, TopologyCounts]:
        namespace, shape, selector = self._namespace, self._shape, spread.selector
        others = [other.topology_key for other in self._rules.spreads if other.hard is spread.hard]
        keys = others if spread.hard or self._rules.every_label else []
        matches_nothing = selector.empty  # an empty selector counts no Pods, as upstream

        def selects(among: str, labels: Mapping[str, str]) -> bool:
            return among == namespace and not matches_nothing and selector.matches(labels)

        def belongs(node: NodeInfo) -> bool:
            if any(key not in node.labels for key in keys):
                return False
            if spread.honor_affinity and not fits_labels(shape, node.name, node.labels):
                return False
            return not spread.honor_taints or tolerates_node(shape, node)

        counts = TopologyCounts(
            self._state, spread.topology_key, selects, belongs=belongs, with_empty=spread.hard, with_leaving=False
        )
        return spread, int(counts_itself), counts

    # --- filtering ---

    def refresh(self) -> None:
        """Update the counts. Call this before the methods below."""
        for counts in self._counts:
            counts.refresh()

    def place_of(self, node: NodeInfo) -> tuple[object, ...]:
        """
        Return a key that is equal for Nodes with the same relation to other Pods, until Pods change.

        A large domain is identified by its name, and a small one by its Pod counts, so that thousands of hosts form few
        groups.
        """
        place: list[object] = []
        for key, by_name, all_counts, held in self._by_key:
            value = node.labels.get(key)
            if value is None:
                place.append(None)
            elif by_name or self._state.is_large(key, value):
                place.append(value)
            else:
                terms = self._state.terms
                numbers = [counts.by_value.get(value, 0) for counts in all_counts]
                numbers += [terms[term][value] for term in held]
                place.append(tuple(numbers))
        return tuple(place)

    def refusal(self, node: NodeInfo, change: Change = ()) -> Rejection | None:
        """Return why the Node would reject the Pod after `change`, or None if it fits."""
        labels = node.labels
        for spread, itself, counts in self._hard:
            value = labels.get(spread.topology_key)
            if value is None:
                return NO_TOPOLOGY
            more = self._count_change(counts, change, node) if change else 0
            least = 0 if len(counts.by_value) < spread.min_domains else counts.least(value, more)
            if counts.by_value.get(value, 0) + more + itself - least > spread.max_skew:
                return SKEWED
        if self._near and not self._is_near(node, change):
            return NOT_NEAR
        for counts in self._apart:
            value = labels.get(counts.topology_key)
            if value is not None and counts.by_value.get(value, 0) + self._count_change(counts, change, node) > 0:
                return TOO_NEAR
        return UNWANTED if self._unwanted and self._is_unwanted(node, change) else None

    def _count_change(self, counts: TopologyCounts, change: Change, node: NodeInfo) -> int:
        if not change or not counts.counts(node):
            return 0
        return sum(sign for pod, sign in change if counts.matches(pod))

    def _is_near(self, node: NodeInfo, change: Change) -> bool:
        near = True
        any_match = False
        for counts in self._near:
            value = node.labels.get(counts.topology_key)
            if value is None:
                return False
            more = self._count_change(counts, change, node)
            near = near and counts.by_value.get(value, 0) + more > 0
            any_match = any_match or counts.total + more > 0
        return near or (not any_match and self._rules.matches_itself)

    def _is_unwanted(self, node: NodeInfo, change: Change) -> bool:
        terms = self._state.terms
        for term in self._unwanted:
            value = node.labels.get(term.topology_key)
            if value is None:
                continue
            if terms[term][value] + sum(sign for pod, sign in change if term in pod.shape.anti_affinity) > 0:
                return True
        return False

    # --- scoring -------------------------------------------------------------------------------------------

    def affinity_score(self, node: NodeInfo) -> int:
        """Return the sum of the affinity weights in the Node's domains. Higher is better."""
        labels, terms = node.labels, self._state.terms
        total = 0
        for weight, counts in self._preferred:
            value = labels.get(counts.topology_key)
            if value is not None:
                total += weight * counts.by_value.get(value, 0)
        for term, weight in self._weighed:
            value = labels.get(term.topology_key)
            if value is not None:
                total += weight * terms[term][value]
        return total

    def spread_scores(self, places: Sequence[tuple[NodeInfo, int]]) -> Sequence[int | None] | None:
        """
        Return each Node's weighted count of matching Pods (lower is better), or None if it lacks a required label.

        Args:
            places: Nodes, each with the number of Nodes that it represents.
        """
        if not self._soft:
            return None
        needs_all_labels = self._rules.every_label
        keys = [spread.topology_key for spread, _, _ in self._soft]
        counted = [not needs_all_labels or all(key in node.labels for key in keys) for node, _ in places]
        weights = []
        for key in keys:
            if key == HOSTNAME_LABEL:
                size = sum(number for (_, number), counts in zip(places, counted, strict=True) if counts)
            else:
                size = len({node.labels.get(key) for (node, _), counts in zip(places, counted, strict=True) if counts})
            weights.append(math.log(size + 2))
        scores: list[int | None] = []
        for (node, _), counts_here in zip(places, counted, strict=True):
            if not counts_here:
                scores.append(None)
                continue
            total = 0.0
            for (spread, _, counts), weight in zip(self._soft, weights, strict=True):
                value = node.labels.get(spread.topology_key)
                if value is not None:
                    total += counts.by_value.get(value, 0) * weight + (spread.max_skew - 1)
            scores.append(math.floor(total + 0.5))
        return scores
