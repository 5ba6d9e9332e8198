"""Where the node autoscaler publishes its status, and the part of it that federations read."""

from typing import Annotated

import msgspec

NAMESPACE, NAME = "kube-system", "node-autoscaler"
"""Of the ConfigMap and the Lease."""
POOLS = "pools"
"""The key of the ConfigMap that has a list of `ScalablePool` as JSON."""


class PoolTaint(msgspec.Struct, frozen=True):
    key: str
    effect: str
    value: str = ""


class ScalablePool(msgspec.Struct, frozen=True, rename="camel"):
    """A pool that gets nodes for pending Pods. A Cluster's `spec.nodePools` has the same fields, except `nodes`."""

    name: str
    max_nodes: Annotated[int, msgspec.Meta(ge=0)]
    allocatable: dict[str, str | int]
    """What Pods can request on one new node, besides those of DaemonSets."""
    labels: dict[str, str] = {}
    taints: tuple[PoolTaint, ...] = ()
    zones: tuple[str, ...] = ()
    nodes: tuple[str, ...] | None = None
    """The names of its Nodes. If None, they are those that have all its labels."""
