"""
The scheduling cycle for one Pod: filter the Nodes, score the feasible ones, and select the best.

Pure apart from the state it reads. This module assigns each Pod to an equivalence class (its `Kind`), and
`equivalence.py` caches the per-Node results for each class.
"""

import random
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import orjson

from cluster.machinery.causes import Cause
from cluster.machinery.memo import KIB, MIB, Memo
from cluster.scheduler.cluster_state import ClusterState
from cluster.scheduler.devices.allocator import CannotAllocate
from cluster.scheduler.devices.dynamic_resources import DynamicResources
from cluster.scheduler.equivalence import EquivalenceClass
from cluster.scheduler.obstacles import obstacle_among
from cluster.scheduler.plugins.affinity_and_spread import Rules
from cluster.scheduler.plugins.claims import Claims, Unmet
from cluster.scheduler.plugins.default_selector import DefaultSelectors
from cluster.scheduler.plugins.filters import Rejection
from cluster.scheduler.pod_info import PodInfo, PodShape
from cluster.scheduler.pod_terms import PodTerm, Spread
from cluster.scheduler.preemption import NOT_HELPFUL, Budget, Preemption, Preemptor, ineligible
from cluster.scheduler.profile import DEFAULT_PROFILE, Profile
from cluster.scheduler.volumes.pod_volumes import Volumes
from cluster.scheduler.what_if import Veto

_NODE_RESULT_BYTES = 300
_MIN_CLASS_BYTES = 256 * KIB
"""The least that a class counts as, which keeps the cache small in a small cluster."""

Template = tuple[object, ...]
Kind = tuple[PodShape, int, str, Rules | None]
"""An equivalence class key: shape, priority and, if other Pods matter, namespace and rules."""


@dataclass(slots=True)
class _CachedClass:
    equivalence: EquivalenceClass
    preemptor: Preemptor | None = None
    pod_bytes: int = 0
    nodes: int = -1
    """The number of Nodes that its size in the cache accounts for."""


class Unschedulable(Exception):
    """No Node fits the Pod. The message is upstream's, for the condition and the Event."""

    def __init__(
        self,
        node_count: int,
        refusals: Mapping[Rejection, int] | None = None,
        *,
        reason: str = "",
        plugin: str = "",
    ) -> None:
        """`reason` and `plugin` describe a rejection that happened before any Node was evaluated."""
        self.node_count = node_count
        refusals = refusals or {}
        self.reason = reason
        self.plugins = frozenset({plugin} if plugin else {rejected.plugin for rejected in refusals})
        super().__init__(fit_message(node_count, refusals, reason))


def fit_message(node_count: int, refusals: Mapping[Rejection, int], reason: str = "") -> str:
    """`0/5 nodes are available: 1 node(s) were unschedulable, 4 Insufficient cpu.`"""
    if not node_count:
        return "no nodes available to schedule pods"
    if reason:
        return f"0/{node_count} nodes are available: {reason}."
    reasons: Counter[str] = Counter()
    for rejected, number in refusals.items():
        for text in rejected.reasons:
            reasons[text] += number
    listed = ", ".join(sorted(f"{count} {text}" for text, count in reasons.items()))
    return f"0/{node_count} nodes are available: {listed}." if listed else f"0/{node_count} nodes are available:"


class Cycle:
    """Schedules for one profile."""

    def __init__(
        self,
        state: ClusterState,
        profile: Profile = DEFAULT_PROFILE,
        selectors: DefaultSelectors | None = None,
        claims: Claims | None = None,
        rng: random.Random | None = None,
        devices: DynamicResources | None = None,
        volumes: Volumes | None = None,
    ) -> None:
        """`devices` allocates ResourceClaims. Without it, Pods wait for another component to allocate them."""
        self._devices, self._volumes = devices if "DynamicResources" in profile.filters else None, volumes
        self._state, self._profile = state, profile
        self._selectors, self._claims = selectors or DefaultSelectors(), claims
        self._rng = rng or random.Random()  # noqa: S311  (only breaks ties)
        self._classes: Memo[Kind, _CachedClass] = Memo("equivalence_classes", 64 * MIB, entry_limit=32 * MIB)
        self._kinds: Memo[Template, Kind] = Memo("pod_templates", 8 * MIB)

    def choose(self, pod: PodInfo) -> str:
        """Return the name of the best Node. Raises Unschedulable."""
        if not self._state.ready:
            raise Unschedulable(0)
        veto = self._veto_of(pod)
        unmet = self._claims.unmet(pod, self._profile.filters) if self._claims is not None else None
        if unmet is not None and unmet.refusal is None:
            raise Unschedulable(len(self._state.ready), reason=unmet.reason, plugin=unmet.plugin)
        if pod.shape.only_nodes == frozenset() and "NodeAffinity" in self._profile.filters:
            raise Unschedulable(len(self._state.ready), reason="pod affinity terms conflict", plugin="NodeAffinity")
        equivalence = self._class_of(pod)
        if unmet is not None and unmet.refusal is not None and self._devices is None:
            raise Unschedulable(len(self._state.ready), equivalence.refusals_and(unmet.refusal, veto))
        try:
            return self._select(pod, equivalence, self._with_devices(pod, veto))
        except CannotAllocate as error:
            raise Unschedulable(len(self._state.ready), reason=str(error), plugin="DynamicResources") from error

    def _select(self, pod: PodInfo, equivalence: EquivalenceClass, veto: Veto | None) -> str:
        nominated, _ = self._state.nominated.get(pod.uid, ("", None))
        if nominated and equivalence.refusal_now(pod, nominated, veto) is None:
            return nominated
        score = self._volumes.scorer(pod, self._profile) if veto is not None and self._volumes is not None else None
        choice = equivalence.choose(veto, score)
        if choice is None:
            raise Unschedulable(len(self._state.ready), equivalence.refusals(veto))
        return choice

    def _veto_of(self, pod: PodInfo) -> Veto | None:
        """Return the Pod's volume filter, or None if it has none. Raises Unschedulable if a claim is not ready."""
        if not pod.shape.has_disks or self._volumes is None:
            return None
        volumes = self._volumes.of(pod, self._profile.filters)
        if isinstance(volumes, Unmet):
            raise Unschedulable(len(self._state.ready), reason=volumes.reason, plugin=volumes.plugin)
        return volumes.refusal if volumes.checks else None

    def _with_devices(self, pod: PodInfo, veto: Veto | None) -> Veto | None:
        """Add the Pod's device filter to its volume filter. This method and the result raise CannotAllocate."""
        if self._devices is None or not self._devices.concerns(pod):
            return veto
        devices = self._devices.veto(pod)
        return devices if veto is None else lambda node, gone: veto(node, gone) or devices(node, gone)

    def refusal_on(self, pod: PodInfo, node_name: str) -> Rejection | None:
        """Return why one Node rejects the Pod now, or None if it fits."""
        try:
            veto = self._veto_of(pod)
        except Unschedulable as why:
            return Rejection(min(why.plugins), (why.reason,), True)
        return self._class_of(pod).refusal_now(pod, node_name, veto)

    def obstacle(self, pod: PodInfo, failure: Unschedulable) -> Cause:
        """Return what keeps the Pod from being scheduled. Call after `choose` has failed."""
        if "DynamicResources" in failure.plugins:
            return Cause("Devices")
        if failure.reason or not failure.node_count:
            return Cause("UnboundClaim" if "VolumeBinding" in failure.plugins else "Unschedulable")
        equivalence, veto = self._class_of(pod), self._veto_of(pod)
        if pod.shape.only_nodes is not None:
            equivalence.choose(veto)  # an uncached class must evaluate the Nodes again
        reach = self._volumes.reach(pod) if veto is not None and self._volumes is not None else lambda _: True
        return obstacle_among(pod, self._state.ready.values(), reach, lambda node: equivalence.what_if(pod, node, veto))

    def ineligible_to_preempt(self, pod: PodInfo) -> str:
        """Return why the Pod may not preempt others, or "" if it may. Call after `choose` has failed."""
        nominated, _ = self._state.nominated.get(pod.uid, ("", None))
        return ineligible(pod, self._class_of(pod), self._state.ready.get(nominated), self._veto_of(pod))

    def preempt(self, pod: PodInfo, budgets: Sequence[Budget]) -> Preemption | str:
        """Return a preemption plan, or why there is none. Call after `choose` has failed."""
        kind, equivalence = self._kind_of(pod), self._class_of(pod)
        try:
            if (veto := self._with_devices(pod, self._veto_of(pod))) is not None:
                if pod.shape.only_nodes is not None:
                    equivalence.choose(veto)  # an uncached class must evaluate the Nodes again
                return Preemptor(equivalence, self._state, self._profile, self._rng, veto).plan(pod, budgets)
        except CannotAllocate:
            nodes = len(self._state.ready)
            return fit_message(nodes, {}, f"{nodes} {NOT_HELPFUL}")
        cached = self._classes.get(kind)
        if cached is None:
            preemptor = Preemptor(equivalence, self._state, self._profile, self._rng)
            equivalence.choose()  # an uncached class must evaluate the Nodes again
            return preemptor.plan(pod, budgets)
        if cached.preemptor is None:
            cached.preemptor = Preemptor(equivalence, self._state, self._profile, self._rng)
        return cached.preemptor.plan(pod, budgets)

    def _class_of(self, pod: PodInfo) -> EquivalenceClass:
        if self._devices is not None and (names := self._devices.backed_resources(pod)):
            pod = PodInfo.of(pod.pod, names)
        kind, nodes = self._kind_of(pod), len(self._state.ready)
        cached = self._classes.use(kind)
        if cached is None:
            _, _, _, rules = kind
            cached = _CachedClass(EquivalenceClass(pod, rules, self._state, self._profile, self._rng))
            if pod.shape.only_nodes is not None:
                return cached.equivalence  # not cached: there would be one class per Node, each with one Pod
            cached.pod_bytes = 10 * len(orjson.dumps(pod.pod))
        if nodes > cached.nodes:
            cached.nodes = nodes
            self._classes.put(kind, cached, max(cached.pod_bytes + nodes * _NODE_RESULT_BYTES, _MIN_CLASS_BYTES))
        return cached.equivalence

    def _kind_of(self, pod: PodInfo) -> Kind:
        """Return the Pod's equivalence class key. Every Node treats Pods with equal keys the same."""
        self._kinds.valid_for((self._state.rules_version, self._selectors.version))
        owner = next((o["uid"] for o in pod.pod["metadata"].get("ownerReferences") or () if o.get("controller")), "")
        template = (pod.shape, pod.priority, pod.key.namespace, owner, frozenset(pod.labels.items()))
        kind = self._kinds.get(template)
        if kind is None:
            rules = self._rules_of(pod)
            among = "" if rules is None else pod.key.namespace
            kind = self._kinds.put(template, (pod.shape, pod.priority, among, rules))
        return kind

    def _rules_of(self, pod: PodInfo) -> Rules | None:
        """Return the affinity and spread rules that apply to the Pod, or None if there are none."""
        shape, profile, state = pod.shape, self._profile, self._state
        namespace, labels = pod.key.namespace, pod.labels
        among = state.namespace_labels.get(namespace, {})
        own: tuple[PodTerm, ...] = ()
        held: tuple[PodTerm, ...] = ()
        filters, scores = "InterPodAffinity" in profile.filters, bool(profile.weights.get("InterPodAffinity"))
        if filters or scores:
            own = tuple(term for term in shape.terms if (scores if term.weight else filters))
            held = tuple(
                term
                for term in state.terms
                if (filters if term.anti and not term.weight else scores) and term.matches(namespace, labels, among)
            )
        spreads = self._spreads_of(pod)
        if shape.only_nodes is not None and len(shape.only_nodes) < 2:  # nothing to score
            own, held = tuple(t for t in own if not t.weight), tuple(t for t in held if t.anti and not t.weight)
            spreads = tuple(spread for spread in spreads if spread.hard)
        if not own and not held and not spreads:
            return None
        return Rules(
            own=own,
            spreads=spreads,
            every_label=bool(shape.spreads) or profile.needs_all_topologies,
            held=held,
            matches_itself=all(term.matches(namespace, labels, among) for term in shape.affinity),
            self_matches=tuple(spread.selector.matches(labels) for spread in spreads),
            namespaces_version=state.namespaces_version if any(not t.namespace_selector.nothing for t in own) else 0,
        )

    def _spreads_of(self, pod: PodInfo) -> tuple[Spread, ...]:
        profile = self._profile
        filters, scores = "PodTopologySpread" in profile.filters, bool(profile.weights.get("PodTopologySpread"))
        spreads = pod.shape.spreads
        if not spreads and profile.default_spreads:
            selector = self._selectors.selector_for(pod)
            if selector is not None:
                spreads = tuple(
                    Spread(default.topology_key, default.max_skew, default.hard, selector)
                    for default in profile.default_spreads
                )
        return tuple(spread for spread in spreads if (filters if spread.hard else scores))
