"""
Parses a view request into its target members, name and selectors. Pure.

A member is selected by `?cluster=NAME`, by the label `federation.hanse.io/cluster` in a label selector, or by a prefix
on the object name: `kubectl logs east:web-0`. Kubernetes object names contain no colon.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from cluster.apiserver.router import Route
from cluster.machinery.field_selectors import FieldSelector, Term
from cluster.machinery.labels import Requirement, Selector
from cluster.machinery.status_errors import not_found
from federation.api.kinds import GROUP

CLUSTER_LABEL = f"{GROUP}/cluster"
CLUSTER_PARAMETER = "cluster"
_NAME_FIELDS = frozenset({"metadata.name", "involvedObject.name", "regarding.name", "spec.nodeName"})
_UID_FIELDS = {"involvedObject.uid": "involvedObject.kind", "regarding.uid": "regarding.kind"}
_VIEW_KINDS = frozenset({"Pod", "Node", "Endpoints", "EndpointSlice"})


@dataclass(frozen=True, slots=True)
class ViewRequest:
    clusters: tuple[str, ...]
    """The selected members, sorted by name."""
    name: str
    """The object's name in the member."""
    label_selector: str
    field_selector: str
    shown_name: str = ""
    """The name as the client requested it."""


def parse_view_request(route: Route, members: Collection[str]) -> ViewRequest:
    """Parse the request. Raises NotFound for an unknown member and BadRequest for an invalid selector."""
    chosen = set(members)
    if CLUSTER_PARAMETER in route.query:
        named = [cluster_name for cluster_name in route.query[CLUSTER_PARAMETER].split(",") if cluster_name]
        for requested_name in named:
            _require_member(requested_name, members)
        chosen &= set(named)
    selector = Selector.parse(route.query.get("labelSelector", ""))
    cluster_requirements = [requirement for requirement in selector.requirements if requirement.key == CLUSTER_LABEL]
    others = tuple(requirement for requirement in selector.requirements if requirement.key != CLUSTER_LABEL)
    chosen = {cluster_name for cluster_name in chosen if _cluster_matches(cluster_name, cluster_requirements)}
    fields, prefixes = _fields(route.query.get("fieldSelector", ""))
    prefix, name = split(route.name)
    for requested_name in [*prefixes, *([prefix] if prefix else [])]:
        _require_member(requested_name, members)
        chosen &= {requested_name}
    return ViewRequest(tuple(sorted(chosen)), name, str(Selector(others)), fields, route.name)


def split(name: str) -> tuple[str, str]:
    """Split `cluster:name`. The cluster is empty if there is no prefix."""
    cluster, colon, rest = name.partition(":")
    return (cluster, rest) if colon else ("", name)


def _cluster_matches(cluster: str, requirements: Sequence[Requirement]) -> bool:
    return all(requirement.matches({CLUSTER_LABEL: cluster}) for requirement in requirements)


def _require_member(cluster: str, members: Collection[str]) -> None:
    if cluster not in members:
        raise not_found("federation", "clusters", cluster)


def _fields(text: str) -> tuple[str, list[str]]:
    """Return the field selector to send to members, and the cluster prefixes removed from its names."""
    if not text:
        return "", []
    terms: list[Term] = []
    prefixes: list[str] = []
    values: Mapping[str, str] = {term.field: term.value for term in FieldSelector.parse(text).terms if term.equal}
    for term in FieldSelector.parse(text).terms:
        kind = values.get(_UID_FIELDS.get(term.field, ""))
        if kind is not None and kind not in _VIEW_KINDS:
            continue  # drop the template's UID, since each member's copy has its own
        terms.append(_without_prefix(term, prefixes))
    return str(FieldSelector(tuple(terms))), prefixes


def _without_prefix(term: Term, prefixes: list[str]) -> Term:
    cluster, name = split(term.value) if term.field in _NAME_FIELDS and term.equal else ("", "")
    if not cluster:
        return term
    prefixes.append(cluster)
    return replace(term, value=name)
