"""Check a DaemonSet's Pod template against a Node's labels and taints. Pure."""

from collections.abc import Iterable, Mapping

from cluster.machinery.labels import Requirement
from cluster.machinery.objects import Object
from cluster.machinery.tolerations import first_untolerated

_OPERATORS = {"In": "in", "NotIn": "notin", "Exists": "exists", "DoesNotExist": "!", "Gt": "gt", "Lt": "lt"}


def _matches_expressions(expressions: Iterable[Object], labels: Mapping[str, str]) -> bool:
    return all(
        Requirement(e["key"], _OPERATORS[e["operator"]], frozenset(e.get("values") or ())).matches(labels)
        for e in expressions
    )


def _term_fits(term: Object, name: str, labels: Mapping[str, str]) -> bool:
    expressions, fields = term.get("matchExpressions") or (), term.get("matchFields") or ()
    return (
        bool(expressions or fields)
        and _matches_expressions(expressions, labels)
        and _matches_expressions(fields, {"metadata.name": name})
    )


def fits_labels(spec: Object, node: Object) -> bool:
    """Return whether the Node matches a Pod spec's nodeName, nodeSelector and required node affinity."""
    name, labels = node["metadata"]["name"], node["metadata"].get("labels") or {}
    if spec.get("nodeName") and spec["nodeName"] != name:
        return False
    if not (spec.get("nodeSelector") or {}).items() <= labels.items():
        return False
    affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
    required = affinity.get("requiredDuringSchedulingIgnoredDuringExecution")
    return required is None or any(_term_fits(t, name, labels) for t in required.get("nodeSelectorTerms") or ())


def fits_taints(tolerations: list[Object], node: Object, *effects: str) -> bool:
    return first_untolerated(tolerations, (node.get("spec") or {}).get("taints") or (), effects) is None
