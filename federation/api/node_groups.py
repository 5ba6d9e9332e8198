"""
Summarizes a member's nodes as Cluster.status.nodeGroups. Pure.

Nodes with the same labels and taints form a group. Labels that differ on too many nodes, such as the host name, are
left out and listed in `ignoredLabels`, so that the status stays small in a cluster of any size.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity, QuantityError

MAX_GROUPS = 64
HOSTNAME = "kubernetes.io/hostname"
_Taint = tuple[str, str, str]
_Key = tuple[tuple[tuple[str, str], ...], tuple[_Taint, ...]]


class NodeSummary(NamedTuple):
    """One schedulable node. CPU is in millicores, and other resources are in their base unit."""

    labels: Mapping[str, str]
    taints: Sequence[Object]
    allocatable: Mapping[str, int]
    requested: Mapping[str, int]


def node_groups(nodes: Sequence[NodeSummary]) -> Object:
    """Return the status field. It has no groups if the taints alone distinguish more than MAX_GROUPS of them."""
    values: dict[str, set[str]] = {}
    for node in nodes:
        for key, value in node.labels.items():
            values.setdefault(key, set()).add(value)
    ignored = {HOSTNAME, *(key for key in values if len(values[key]) > MAX_GROUPS)}
    candidates = sorted(values.keys() - ignored, key=lambda key: (len(values[key]), key))
    while len(groups := _grouped(nodes, ignored)) > MAX_GROUPS:
        if not candidates:
            return {"ignoredLabels": [], "groups": []}
        ignored.add(candidates.pop())
    return {"ignoredLabels": sorted(ignored), "groups": [_entry(key, groups[key]) for key in sorted(groups)]}


def _grouped(nodes: Iterable[NodeSummary], ignored: set[str]) -> dict[_Key, list[NodeSummary]]:
    groups: dict[_Key, list[NodeSummary]] = {}
    for node in nodes:
        labels = sorted(label for label in node.labels.items() if label[0] not in ignored)
        blocking = (taint for taint in node.taints if taint.get("effect") != "PreferNoSchedule")
        taints = sorted((taint["key"], taint.get("value") or "", taint["effect"]) for taint in blocking)
        groups.setdefault((tuple(labels), tuple(taints)), []).append(node)
    return groups


def _entry(key: _Key, nodes: Sequence[NodeSummary]) -> Object:
    names = sorted({name for node in nodes for name, amount in node.allocatable.items() if amount})
    return {
        "labels": dict(key[0]),
        "taints": [{"key": name, "value": value, "effect": effect} for name, value, effect in key[1]],
        "nodes": len(nodes),
        "largest": {name: max(node.allocatable.get(name, 0) for node in nodes) for name in names},
        "free": {
            name: sum(max(0, node.allocatable.get(name, 0) - node.requested.get(name, 0)) for node in nodes)
            for name in names
        },
    }


def is_counted(resource: str) -> bool:
    """Return whether node groups count this resource besides CPU, memory and Pods: devices and huge pages."""
    return "/" in resource or resource.startswith("hugepages-")


def amounts_of(quantities: Object) -> dict[str, int]:
    """Parse CPU as millicores and other resources in their base unit. An invalid quantity counts as 0."""
    return {
        name: _parse_quantity(value).milli if name == "cpu" else _parse_quantity(value).value
        for name, value in quantities.items()
        if name in ("cpu", "memory", "pods") or is_counted(name)
    }


def _parse_quantity(value: Any) -> Quantity:
    try:
        return Quantity.parse(value) if value is not None else _NOTHING
    except QuantityError:
        return _NOTHING


_NOTHING = Quantity(0)
