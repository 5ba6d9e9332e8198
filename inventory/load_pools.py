"""Load and validate node pools, from an inventory file or from command-line options. Pure."""

from collections.abc import Mapping
from typing import Any

from inventory.errors import FieldError, InvalidInventoryError, Path, Problems, field_errors
from inventory.load import checked_section
from inventory.pool_fields import POOLS
from inventory.pools.model import POOL_LABEL, Autoscaling, MachineSettings, NodePool
from inventory.settings.build import merged_taints
from inventory.sources.cloud import REGION_LABEL, TYPE_LABEL, ZONE_LABEL
from inventory.validate import label_and_taint_problems

AUTOSCALING_KEYS = ("min", "max", "priority", "repair")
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
    requested, limits = pool.requested, pool.autoscaling
    return {
        "nodes": None if limits else pool.nodes,
        "min": limits and limits.minimum,
        "max": limits and limits.maximum,
        "priority": limits and limits.priority,
        "repair": limits and limits.repair,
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
    pools = tuple(_pool(name, pool_fields) for name, pool_fields in declared.items())
    problems = (problem for pool in pools for problem in _problems(pool, declared[pool.name], (*parent, pool.name)))
    return pools, field_errors(problems)


def _problems(pool: NodePool, values: Mapping[str, Any], path: Path) -> Problems:
    if "max" not in values:
        why = "this is a setting of autoscaled pools; also set `max`"
        yield from (((*path, key), why) for key in AUTOSCALING_KEYS if key in values)
    elif "nodes" in values:
        yield (*path, "nodes"), "the autoscaler sizes a pool that has `max`; use `min` instead"
    elif values.get("min", 0) > values["max"]:
        yield (*path, "min"), f"must not exceed `max`, which is {values['max']}"
    yield from label_and_taint_problems(pool.labels, pool.taints, path)
    for key in pool.labels:
        if key in _RESERVED_LABELS:
            yield (*path, "labels", key), "Hanse sets this label itself"


def _autoscaling(values: Mapping[str, Any]) -> Autoscaling:
    return Autoscaling(
        minimum=values.get("min", 0),
        maximum=values["max"],
        priority=values.get("priority", 0),
        repair=values.get("repair", True),
    )


def _pool(name: str, values: Mapping[str, Any]) -> NodePool:
    requested = MachineSettings(
        instance_types=tuple(dict.fromkeys(filter(None, values.get("instance_type", "").split(",")))),
        architecture=values.get("architecture", ""),
        image=values.get("image", ""),
        zones=tuple(dict.fromkeys(values.get("zones", ()))),
        spot=values.get("spot", False),
        disk_gib=values.get("disk_gib", 0),
    )
    autoscaling = _autoscaling(values) if "max" in values else None
    return NodePool(
        name=name,
        nodes=autoscaling.minimum if autoscaling else values.get("nodes", 1),
        autoscaling=autoscaling,
        requested=requested,
        labels=values.get("labels", {}),
        taints=merged_taints([values]),
    )
