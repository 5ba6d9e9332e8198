"""
Parse a Pod's node affinity, Pod affinity and topology spread constraints.

Pure. Equal Pod affinity terms are interned, so that Pods of one template can be compared by identity.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

import orjson

from cluster.api.node_terms import NodeTerm, node_term
from cluster.machinery.labels import Requirement, Selector, selector_of
from cluster.machinery.memo import MIB, memoized, trimmed
from cluster.machinery.objects import Object


def required_nodes(affinity: Object | None) -> tuple[NodeTerm, ...] | None:
    """Return the required node affinity terms, of which one must match, or None if there is no requirement."""
    required = (affinity or {}).get("requiredDuringSchedulingIgnoredDuringExecution")
    return None if required is None else tuple(map(node_term, required.get("nodeSelectorTerms") or ()))


def only_nodes(terms: tuple[NodeTerm, ...] | None) -> frozenset[str] | None:
    """Return the Nodes that the terms name explicitly, as for a DaemonSet, or None if any term names none."""
    if not terms:
        return None
    node_names: set[str] = set()
    for term in terms:
        named = [requirement.values for requirement in term.names if requirement.operator == "in"]
        if not named:
            return None
        node_names |= frozenset.intersection(*named)
    return frozenset(node_names)


def preferred_nodes(affinity: Object | None) -> tuple[tuple[int, NodeTerm], ...]:
    preferred = (affinity or {}).get("preferredDuringSchedulingIgnoredDuringExecution") or ()
    return tuple((int(term["weight"]), node_term(term["preference"])) for term in preferred)


@dataclass(frozen=True, slots=True, eq=False)
class PodTerm:
    """One term of a Pod affinity or anti-affinity."""

    selector: Selector
    namespaces: frozenset[str]
    namespace_selector: Selector
    topology_key: str
    anti: bool
    weight: int
    """The weight of a preferred term; 0 for a required term."""

    def matches(self, namespace: str, labels: Mapping[str, str], namespace_labels: Mapping[str, str]) -> bool:
        if namespace not in self.namespaces and not self.namespace_selector.matches(namespace_labels):
            return False
        return self.selector.matches(labels)


def _with_label_keys(rule: Object, labels: Mapping[str, str]) -> Selector:
    """The labelSelector, narrowed by matchLabelKeys and mismatchLabelKeys to the Pod's own values."""
    selector = selector_of(rule.get("labelSelector"))
    more = [
        Requirement(key, operator, frozenset([labels[key]]))
        for field_name, operator in (("matchLabelKeys", "in"), ("mismatchLabelKeys", "notin"))
        for key in rule.get(field_name) or ()
        if key in labels
    ]
    return Selector((*selector.requirements, *more), selector.nothing) if more else selector


def _label_keys(rule: Object) -> Iterable[str]:
    return (*(rule.get("matchLabelKeys") or ()), *(rule.get("mismatchLabelKeys") or ()))


@memoized("affinity_terms", 8 * MIB)
def _pod_term(term: bytes, labels: tuple[tuple[str, str], ...], namespace: str, anti: bool, weight: int) -> PodTerm:
    parsed = orjson.loads(term)
    namespaces = frozenset(parsed.get("namespaces") or ())
    among = parsed.get("namespaceSelector")
    if not namespaces and among is None:
        namespaces = frozenset([namespace])
    selector = _with_label_keys(parsed, dict(labels))
    return PodTerm(selector, namespaces, selector_of(among), str(parsed["topologyKey"]), anti, weight)


def pod_terms(affinity: Object | None, pod: Object, *, anti: bool) -> tuple[tuple[PodTerm, ...], tuple[PodTerm, ...]]:
    """Required and preferred terms of a podAffinity or, with `anti`, of a podAntiAffinity."""
    if not affinity:
        return (), ()
    namespace, labels = pod["metadata"].get("namespace") or "", pod["metadata"].get("labels") or {}

    def of(term: Object, weight: int = 0) -> PodTerm:
        own = tuple((key, labels[key]) for key in _label_keys(term) if key in labels)
        return _pod_term(trimmed(orjson.dumps(term, option=orjson.OPT_SORT_KEYS)), own, namespace, anti, weight)

    return (
        tuple(of(term) for term in affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or ()),
        tuple(
            of(term["podAffinityTerm"], int(term["weight"]))
            for term in affinity.get("preferredDuringSchedulingIgnoredDuringExecution") or ()
        ),
    )


@dataclass(frozen=True, slots=True)
class Spread:
    """One topology spread constraint."""

    topology_key: str
    max_skew: int
    hard: bool
    selector: Selector
    min_domains: int = 1
    honor_affinity: bool = True
    honor_taints: bool = False


def spread_of(constraint: Object, labels: Mapping[str, str]) -> Spread:
    return Spread(
        topology_key=str(constraint["topologyKey"]),
        max_skew=int(constraint["maxSkew"]),
        hard=constraint.get("whenUnsatisfiable") != "ScheduleAnyway",
        selector=_with_label_keys(constraint, labels),
        min_domains=int(constraint.get("minDomains") or 1),
        honor_affinity=constraint.get("nodeAffinityPolicy") != "Ignore",
        honor_taints=constraint.get("nodeTaintsPolicy") == "Honor",
    )


def own_labels_in_rules(spec: Object, labels: Mapping[str, str]) -> list[tuple[str, str | None]]:
    """Return the Pod's labels that its rules reference through matchLabelKeys or mismatchLabelKeys."""
    affinity = spec.get("affinity") or {}
    rules = list(spec.get("topologySpreadConstraints") or ())
    for kind in ("podAffinity", "podAntiAffinity"):
        terms = affinity.get(kind) or {}
        rules += terms.get("requiredDuringSchedulingIgnoredDuringExecution") or ()
        rules += [
            term["podAffinityTerm"] for term in terms.get("preferredDuringSchedulingIgnoredDuringExecution") or ()
        ]
    return [(key, labels.get(key)) for rule in rules for key in _label_keys(rule)]
