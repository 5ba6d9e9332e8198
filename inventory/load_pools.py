"""Load and validate node pools, from an inventory file or from command-line options. Pure."""

from collections.abc import Mapping
from typing import Any

from inventory import fields
from inventory.errors import FieldError, InvalidInventoryError
from inventory.load import checked_section, with_positions
from inventory.pools.model import POOL_LABEL, MachineSettings, NodePool
from inventory.settings.build import merged_taints
from inventory.sources.cloud import REGION_LABEL, TYPE_LABEL, ZONE_LABEL
from inventory.validate import label_and_taint_errors
from inventory.yaml_tree import parse

_KEYS = {key: fields.CLUSTER[key] for key in ("name", "pools")}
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


def declares_pools(text: str) -> bool:
    """Return whether an inventory describes pools instead of existing hosts."""
    value = parse(text).value
    return isinstance(value, dict) and "pools" in value and "hosts" not in value


def load_pools(text: str, source: str) -> tuple[NodePool, ...]:
    """Return the pools of an inventory, with their machines unresolved. Raises InvalidInventoryError."""
    document = parse(text)
    pools, errors = ((), list(document.faults)) if document.faults else _checked(document.value)
    if errors:
        raise InvalidInventoryError(source, with_positions(errors, document))
    return pools


def pool_from_options(name: str, given: Mapping[str, Any]) -> NodePool:
    """Return the pool that these inventory keys describe. Raises InvalidInventoryError."""
    pools, errors = _checked({"pools": {name: dict(given)}})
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


def _checked(value: Any) -> tuple[tuple[NodePool, ...], list[FieldError]]:
    for_hosts = [key for key in value if key in fields.CLUSTER and key not in _KEYS]
    values, errors = checked_section({key: setting for key, setting in value.items() if key not in for_hosts}, _KEYS)
    errors += [FieldError((key,), "this key applies only to an inventory with `hosts`") for key in for_hosts]
    if errors:
        return (), errors
    pools = tuple(_pool(name, pool_fields) for name, pool_fields in values.get("pools", {}).items())
    for pool in pools:
        path = ("pools", pool.name)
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
