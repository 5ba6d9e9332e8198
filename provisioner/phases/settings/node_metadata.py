"""
Compute the patch that gives a Node the inventory's labels and taints. Pure.

An annotation lists those that came from the inventory, so that removing one there removes it from the Node, while
labels and taints from other sources stay. Operators may remove the control-plane taint, so it is restored only where
the provisioner removed it or left it out.
"""

from typing import NamedTuple

from cluster.machinery.objects import Object
from inventory.model import HostSpec, Role
from inventory.settings.node_labels import RUNTIME_LABEL_PREFIX
from inventory.topology import CONTROL_PLANE_TAINT, UNTAINTED_ANNOTATION

LABELS_ANNOTATION = "hanse.io/inventory-labels"
TAINTS_ANNOTATION = "hanse.io/inventory-taints"


class NodeChange(NamedTuple):
    descriptions: list[str]
    """Empty if only the annotations change."""
    patch: Object | None
    """A merge patch that fails if the Node has changed since it was read."""


def node_change(node: Object, host: HostSpec, previous: HostSpec | None = None) -> NodeChange:
    """`previous` is the host in the former inventory, for Nodes that got labels or taints without an annotation."""
    metadata = node["metadata"]
    annotations, has_labels = metadata.get("annotations") or {}, metadata.get("labels") or {}
    has_taints = (node.get("spec") or {}).get("taints") or []
    labels, taints = wanted_labels(host), wanted_taints(host)
    own_labels = {*annotations.get(LABELS_ANNOTATION, "").split(","), *(wanted_labels(previous) if previous else ())}
    own_taints = {*annotations.get(TAINTS_ANNOTATION, "").split(","), *(wanted_taints(previous) if previous else ())}

    label_patch: dict[str, str | None] = {key: value for key, value in labels.items() if has_labels.get(key) != value}
    label_patch |= dict.fromkeys(sorted(own_labels.intersection(has_labels).difference(labels)))
    values = {_identity(taint): taint.get("value") or "" for taint in has_taints}
    added = {name: taint for name, taint in taints.items() if values.get(name) != taint.get("value", "")}
    removed = sorted(own_taints.intersection(values).difference(taints))
    wanted = {LABELS_ANNOTATION: ",".join(sorted(labels)), TAINTS_ANNOTATION: ",".join(sorted(taints))}
    annotation_patch = {key: value or None for key, value in wanted.items() if annotations.get(key, "") != value}
    if UNTAINTED_ANNOTATION in annotations and CONTROL_PLANE_TAINT in host.taints:
        annotation_patch[UNTAINTED_ANNOTATION] = None
        added[CONTROL_PLANE_TAINT] = _parse_taint(CONTROL_PLANE_TAINT)
    elif host.has(Role.CONTROL_PLANE) and CONTROL_PLANE_TAINT not in (*host.taints, *values):
        # The command that adds the first worker may be interrupted before it taints the masters.
        annotation_patch |= {} if UNTAINTED_ANNOTATION in annotations else {UNTAINTED_ANNOTATION: "true"}

    descriptions = [
        f"remove label {key} from Node {host.name}" if value is None else f"label Node {host.name} with {key}={value}"
        for key, value in label_patch.items()
    ]
    descriptions += [f"taint Node {host.name} with {name}" for name in added]
    descriptions += [f"remove taint {name} from Node {host.name}" for name in removed]
    if not descriptions and not annotation_patch:
        return NodeChange([], None)
    version = metadata["resourceVersion"]
    patch: Object = {"metadata": {"resourceVersion": version, "labels": label_patch, "annotations": annotation_patch}}
    if added or removed:
        others = [taint for taint in has_taints if _identity(taint) not in (*added, *removed)]
        patch["spec"] = {"taints": [*others, *added.values()] or None}
    return NodeChange(descriptions, patch)


def wanted_labels(host: HostSpec) -> dict[str, str]:
    return {**host.labels, **{f"{RUNTIME_LABEL_PREFIX}{name}": "true" for name in host.settings.runtimes}}


def wanted_taints(host: HostSpec) -> dict[str, Object]:
    taints = [_parse_taint(text) for text in host.taints if text != CONTROL_PLANE_TAINT]
    return {_identity(taint): taint for taint in taints}


def _parse_taint(text: str) -> Object:
    body, _, effect = text.rpartition(":")
    key, _, value = body.partition("=")
    return {"key": key, **({"value": value} if value else {}), "effect": effect}


def _identity(taint: Object) -> str:
    return f"{taint['key']}:{taint['effect']}"
