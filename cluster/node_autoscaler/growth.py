"""Describe the pools that can grow, so that a federation can count on nodes that do not exist yet. Pure."""

from collections.abc import Iterator

import msgspec

from cluster.api.node_pools.autoscaler_status import PoolTaint, ScalablePool
from cluster.node_autoscaler.simulation import Simulation
from cluster.node_autoscaler.situation import Situation


def scalable_pools(situation: Situation, simulation: Simulation) -> Iterator[ScalablePool]:
    """A zone in which machines have failed to start is left out until its back-off ends."""
    for pool in situation.pools:
        zones = [zone for zone in pool.zones or ("",) if not situation.history.backoff(pool.name, zone, situation.now)]
        if not zones:
            continue
        template = situation.templates.of(pool, "")
        node = simulation.preview(template, pool.name)
        used = {**node.requested, "pods": len(node.pods)}
        free = {name: max(0, amount - used.get(name, 0)) for name, amount in node.allocatable.items()}
        yield ScalablePool(
            name=pool.name,
            max_nodes=pool.maximum,
            allocatable={name: f"{amount}m" if name == "cpu" else str(amount) for name, amount in free.items()},
            labels=dict(template.labels),
            taints=msgspec.convert(pool.taints, tuple[PoolTaint, ...]),
            zones=tuple(filter(None, zones)),
            nodes=tuple(member.name for member in pool.members),
        )
