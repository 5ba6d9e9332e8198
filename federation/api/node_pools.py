"""Counts the nodes that a member's pools can still add, for Cluster.status.nodePools. Pure."""

import datetime as dt
from collections import Counter
from collections.abc import Iterable, Sequence

import msgspec

from cluster.api.node_pools.autoscaler_status import ScalablePool
from cluster.machinery.objects import Object, is_ready
from cluster.machinery.timestamps import parse_time
from federation.api.node_fit import NodeGroup, future_nodes
from federation.api.node_groups import MAX_GROUPS, amounts_of

JOIN_SECONDS = 900.0
"""How long a new machine may take to become a ready node. This is cluster-autoscaler's default."""
NEW_NODE_SECONDS = 300.0
"""How long a new node may take to get its drivers, devices and Pods."""
_DEFAULT_LABELS, _DEFAULT_AMOUNTS = {"kubernetes.io/os": "linux"}, {"pods": 110}


def declared_pools(cluster: Object) -> list[ScalablePool]:
    return msgspec.convert((cluster.get("spec") or {}).get("nodePools") or [], list[ScalablePool])


class PoolSizes:
    """Call `count` with all of a member's Nodes first. Of two pools with one name, the later counts."""

    def __init__(self, pools: Sequence[ScalablePool], now: dt.datetime) -> None:
        self._pools, self._now = list({pool.name: pool for pool in pools}.values())[:MAX_GROUPS], now
        self._pool_of = {name: pool.name for pool in self._pools for name in pool.nodes or ()}
        self._sizes = Counter[str]()
        self._with_new_node: set[str] = set()

    def count(self, nodes: Iterable[Object]) -> None:
        """A Node that is still starting counts as headroom, because no node group has it yet."""
        for node in nodes:
            if not (pool := self._pool_name(node["metadata"])):
                continue
            age = (self._now - parse_time(node["metadata"]["creationTimestamp"])).total_seconds()
            self._sizes[pool] += is_ready(node) or age >= JOIN_SECONDS
            if age < NEW_NODE_SECONDS:
                self._with_new_node.add(pool)

    def _pool_name(self, metadata: Object) -> str:
        labels = (metadata.get("labels") or {}).items()
        selecting = (pool.name for pool in self._pools if pool.nodes is None and pool.labels.items() <= labels)
        return self._pool_of.get(metadata["name"]) or next(selecting, "")

    def entries(self) -> list[Object]:
        return [
            {
                "name": pool.name,
                "headroom": max(0, pool.max_nodes - self._sizes[pool.name]),
                "labels": _DEFAULT_LABELS | pool.labels,
                "taints": [msgspec.to_builtins(taint) for taint in pool.taints],
                "zones": list(pool.zones),
                "allocatable": _DEFAULT_AMOUNTS | amounts_of(pool.allocatable),
            }
            for pool in self._pools
        ]

    def awaited(self) -> list[NodeGroup]:
        """Return the kinds of nodes that a pending Pod may still get."""
        return [
            future_nodes(pool) for pool in self.entries() if pool["headroom"] or pool["name"] in self._with_new_node
        ]
