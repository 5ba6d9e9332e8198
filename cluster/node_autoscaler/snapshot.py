"""The objects of a cluster that one decision reads. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cluster.api.storage.replicas import Record
from cluster.machinery import objects
from cluster.machinery.objects import Object


@dataclass(frozen=True, kw_only=True, slots=True)
class Snapshot:
    nodes: Sequence[Object] = ()
    pods: Sequence[Object] = ()
    """The Pods that have not finished."""
    namespaces: Sequence[Object] = ()
    daemon_sets: Sequence[Object] = ()
    budgets: Sequence[Object] = ()
    volume_claims: Sequence[Object] = ()
    volumes: Sequence[Object] = ()
    storage_classes: Sequence[Object] = ()
    csi_nodes: Sequence[Object] = ()
    csi_drivers: Sequence[Object] = ()
    capacities: Sequence[Object] = ()
    resource_claims: Sequence[Object] = ()
    device_classes: Sequence[Object] = ()
    resource_slices: Sequence[Object] = ()
    snapshot_contents: Sequence[Object] = ()
    replica_records: Mapping[str, Record] = field(default_factory=dict)


def by_name(objects: Sequence[Object]) -> dict[str, Object]:
    return {obj["metadata"]["name"]: obj for obj in objects}


def is_ready(node: Object | None) -> bool:
    return node is not None and objects.is_ready(node)


def is_cordoned(node: Object | None) -> bool:
    return node is not None and bool((node.get("spec") or {}).get("unschedulable"))


def autoscaler_annotation(obj: Object, name: str) -> str:
    """Return one of cluster-autoscaler's annotations, or ""."""
    return str((obj["metadata"].get("annotations") or {}).get(f"cluster-autoscaler.kubernetes.io/{name}", ""))
