"""
Converts an object's Federation v1 annotations to placement settings. Pure.

They take precedence over the policy's division and affinity.
Source: kubernetes-retired/federation, apis/federation (ReplicaAllocationPreferences, ClusterSelector).
"""

import json
from dataclasses import replace
from typing import Any

from cluster.machinery.labels import Requirement, Selector, selector_of
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest
from federation.placement.affinity import EVERYWHERE, Affinity
from federation.placement.policies import DIVIDED, WEIGHTED, Division, PropagationPolicy, Weight

PREFERENCES = {
    "Deployment": "federation.kubernetes.io/deployment-preferences",
    "ReplicaSet": "federation.kubernetes.io/replica-set-preferences",
    "Job": "federation.kubernetes.io/job-preferences",
}
CLUSTER_SELECTOR = "federation.alpha.kubernetes.io/cluster-selector"
_OTHERS = "*"
_OPERATORS = {"in": "In", "notin": "NotIn", "exists": "Exists", "doesnotexist": "DoesNotExist", "!": "DoesNotExist"}
_COMPARED = {"gt": ">", "lt": "<"}


def with_annotations(policy: PropagationPolicy, template: Object) -> PropagationPolicy:
    """Return the policy as modified by the object's v1 annotations. An invalid annotation sets `fault`."""
    annotations = (template.get("metadata") or {}).get("annotations") or {}
    preferences = PREFERENCES.get(template.get("kind") or "")
    if preferences in annotations:
        try:
            policy = replace(policy, division=_division(_parse_json(annotations[preferences])))
        except ValueError as error:
            return replace(policy, fault=f"annotation {preferences} cannot be used: {error}")
    if CLUSTER_SELECTOR in annotations:
        try:
            selector = _selector(_parse_json(annotations[CLUSTER_SELECTOR]))
        except (ValueError, BadRequest) as error:
            return replace(policy, fault=f"annotation {CLUSTER_SELECTOR} cannot be used: {error}")
        policy = replace(policy, affinities=tuple(_narrow_affinity(group, selector) for group in policy.affinities))
    return policy


def _narrow_affinity(group: Affinity, selector: Selector) -> Affinity:
    return replace(group, labels=Selector((*group.labels.requirements, *selector.requirements)))


def _parse_json(text: Any) -> Any:
    try:
        return json.loads(text)
    except (TypeError, ValueError, RecursionError) as error:
        raise ValueError(f"it is not JSON ({error})") from None


def _division(value: Any) -> Division:
    if not isinstance(value, dict) or not isinstance(value.get("clusters") or {}, dict):
        raise ValueError('expected an object like {"rebalance": false, "clusters": {"*": {"weight": 1}}}')
    unknown = value.keys() - {"rebalance", "clusters"}
    if unknown:
        raise ValueError(f"unknown field {', '.join(sorted(unknown))}; expected rebalance or clusters")
    if not isinstance(value.get("rebalance", False), bool):
        raise ValueError(f"rebalance is {value['rebalance']!r}, not true or false")
    clusters = value.get("clusters") or {}
    named = frozenset(clusters) - {_OTHERS}
    weights = []
    for name, preference in sorted(clusters.items()):
        affinity = (
            replace(EVERYWHERE, exclude=named) if name == _OTHERS else replace(EVERYWHERE, names=frozenset([name]))
        )
        weights.append(_weight(name, affinity, preference))
    return Division(DIVIDED, WEIGHTED, tuple(weights), value.get("rebalance", False))


def _weight(name: str, affinity: Affinity, entry: Any) -> Weight:
    if not isinstance(entry, dict):
        raise ValueError(f"cluster {name} has {entry!r} where minReplicas, maxReplicas and weight are expected")
    unknown = entry.keys() - {"minReplicas", "maxReplicas", "weight"}
    if unknown:
        raise ValueError(f"cluster {name}: unknown field {', '.join(sorted(unknown))}")
    numbers = {key: value for key, value in entry.items() if value is not None}
    for key, value in numbers.items():
        if isinstance(value, bool) or not isinstance(value, int) or not 0 <= value < 2**31:
            raise ValueError(f"cluster {name}: {key} is {value!r}, expected a non-negative integer")
    least, most = numbers.get("minReplicas", 0), numbers.get("maxReplicas")
    if most is not None and most < least:
        raise ValueError(f"cluster {name}: maxReplicas {most} is below minReplicas {least}")
    return Weight(affinity, numbers.get("weight", 0), least, most)


def _selector(entry: Any) -> Selector:
    if not isinstance(entry, list):
        raise ValueError('expected a list like [{"key": "region", "operator": "in", "values": ["eu"]}]')
    requirements: list[Requirement] = []
    for term in entry:
        if (
            not isinstance(term, dict)
            or not isinstance(term.get("key"), str)
            or not isinstance(term.get("operator"), str)
        ):
            raise ValueError(f"{term!r} needs a key and an operator")
        values = term.get("values") or []
        if not isinstance(values, list) or not all(isinstance(value, str) for value in values):
            raise ValueError(f"key {term['key']}: values is {values!r}, not a list of strings")
        operator = term["operator"].lower()
        if operator in _COMPARED and len(values) == 1:
            requirements += Selector.parse(f"{term['key']}{_COMPARED[operator]}{values[0]}").requirements
            continue
        if operator not in _OPERATORS:
            raise ValueError(
                f"key {term['key']}: operator {term['operator']} is not In, NotIn, Exists, DoesNotExist, Gt or Lt"
            )
        expression = {"key": term["key"], "operator": _OPERATORS[operator], "values": values}
        requirements += selector_of({"matchExpressions": [expression]}).requirements
    return Selector(tuple(requirements))
