"""
Parsed node selector terms, for the node affinity of Pods, volumes and devices.

Source: k8s.io/component-helpers, scheduling/corev1/nodeaffinity.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from cluster.machinery.labels import NOTHING, Requirement, Selector, requirement
from cluster.machinery.objects import Object


@dataclass(frozen=True, slots=True)
class NodeTerm:
    """One node selector term. Both the Node's labels and its name must match."""

    labels: Selector
    names: tuple[Requirement, ...] = ()

    def matches(self, node_name: str, labels: Mapping[str, str]) -> bool:
        return self.labels.matches(labels) and all(r.matches({"metadata.name": node_name}) for r in self.names)


_NODE_OPERATORS = {"In": "in", "NotIn": "notin", "Exists": "exists", "DoesNotExist": "!", "Gt": "gt", "Lt": "lt"}


def _requirements(expressions: Iterable[Object]) -> tuple[Requirement, ...]:
    return tuple(
        Requirement(e["key"], _NODE_OPERATORS[e["operator"]], frozenset(e.get("values") or ())) for e in expressions
    )


def node_term(term: Object) -> NodeTerm:
    """Parse a nodeSelectorTerm. As upstream, an empty or invalid term matches nothing."""
    labels, names = term.get("matchExpressions") or (), term.get("matchFields") or ()
    if not labels and not names:
        return NodeTerm(NOTHING)
    try:
        wanted = [requirement(e["key"], _NODE_OPERATORS[e["operator"]], e.get("values") or ()) for e in labels]
    except ValueError:
        return NodeTerm(NOTHING)
    return NodeTerm(Selector(tuple(wanted)), _requirements(names))
