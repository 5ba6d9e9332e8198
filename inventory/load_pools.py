"""Load and validate node pools, from an inventory file or from command-line options. Pure."""

from collections.abc import Mapping
from typing import Any

from inventory.errors import FieldError, InvalidInventoryError, Path
from inventory.load import checked_section
from inventory.pool_fields import POOLS
from inventory.pools.model import POOL_LABEL, MachineSettings, NodePool
from inventory.settings.build import merged_taints
from inventory.sources.cloud import REGION_LABEL, TYPE_LABEL, ZONE_LABEL
from inventory.validate import label_and_taint_errors

_RESERVED_LABELS = (
    POOL_LABEL,
    REGION_LABEL,
    ZONE_LABEL,
    TYPE_LABEL,
    "kubernetes.io/hostname",
    "kubernetes.io/arch",
    "kubernetes.io/os",
    "node-role.kubernetes.io/control-plane",
)


def pool_from_options(name: str, given: Mapping[str, Any]) -> NodePool:
    """Return the pool that these inventory keys describe. Raises InvalidInventoryError."""
    values, errors = checked_section({"pools": {name: dict(given)}}, {"pools": POOLS})
    pools, errors = ((), errors) if errors else checked_pools(values["pools"], ("pools",))
    if errors:
        raise InvalidInventoryError("command line", errors)
    return pools[0]


def as_declared(pool: NodePool) -> dict[str, Any]:
    """Return the inventory keys that describe the pool. A default is None."""
    requested = pool.requested
    return {
        "nodes": pool.nodes,
        "instance_type": ",".join(requested.instance_types) or None,
        "architecture": requested.architecture or None,
        "image": requested.image or None,
        "zones": list(requested.zones),
        "spot": requested.spot,
        "disk_gib": requested.disk_gib or None,
        "labels": dict(pool.labels),
        "taints": list(pool.taints),
    }


def checked_pools(declared: Mapping[str, Any], parent: Path) -> tuple[tuple[NodePool, ...], list[FieldError]]:
    """Return the pools, with their machines unresolved, from values that have the right format."""
    errors: list[FieldError] = []
    pools = tuple(_pool(name, pool_fields) for name, pool_fields in declared.items())
    for pool in pools:
        path = (*parent, pool.name)
        errors += label_and_taint_errors(pool.labels, pool.taints, path)
        errors += [
            FieldError((*path, "labels", key), "Hanse sets this label itself")
            for key in pool.labels
            if key in _RESERVED_LABELS
        ]
    return pools, errors


def _pool(name: str, values: Mapping[str, Any]) -> NodePool:
    requested = MachineSettings(
        instance_types=tuple(dict.fromkeys(filter(None, values.get("instance_type", "").split(",")))),
        architecture=values.get("architecture", ""),
        image=values.get("image", ""),
        zones=tuple(dict.fromkeys(values.get("zones", ()))),
        spot=values.get("spot", False),
        disk_gib=values.get("disk_gib", 0),
    )
    return NodePool(
        name=name,
        nodes=values.get("nodes", 1),
        requested=requested,
        labels=values.get("labels", {}),
        taints=merged_taints([values]),
    )
