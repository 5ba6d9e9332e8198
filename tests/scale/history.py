"""
Follows every revision of the Nodes and Leases in etcd.

A watch through the API server would have a gap at the restart. These watches start at the first revision and are never
resumed, so they see every transition or fail the test.
"""

import asyncio
import json
import time
from dataclasses import dataclass, field

from cluster.api.resources import NODE_LEASE_NAMESPACE
from cluster.controller_manager.nodes.node_lifecycle import readiness
from cluster.machinery.objects import Object
from cluster.store.backend import range_end
from cluster.store.etcd_client import EtcdClient
from cluster.store.keys import collection_prefix

LEADERS = ("kube-controller-manager", "kube-scheduler")


@dataclass
class History:
    not_ready: set[str] = field(default_factory=set)
    """The Nodes that were stored with a Ready condition other than True."""
    node_revisions: int = 0
    holders: dict[str, list[str]] = field(default_factory=dict)
    """The successive holders of each leader Lease."""
    longest_gap: dict[str, float] = field(default_factory=dict)
    """The longest time in seconds between two renewals, for each leader and for `nodes`."""
    _renewed: dict[str, float] = field(default_factory=dict)

    def observe(self, obj: Object, now: float) -> None:
        name = obj["metadata"]["name"]
        if obj["kind"] == "Node":
            self.node_revisions += 1
            if readiness(obj) != "True":
                self.not_ready.add(name)
        elif name in LEADERS:
            holders, holder = self.holders.setdefault(name, []), obj["spec"].get("holderIdentity", "")
            if holders[-1:] != [holder]:
                holders.append(holder)
            self._renew(name, name, now)
        elif obj["metadata"]["namespace"] == NODE_LEASE_NAMESPACE:
            self._renew("nodes", name, now)

    def _renew(self, group: str, name: str, now: float) -> None:
        gap = now - self._renewed.get(name, now)
        self._renewed[name] = now
        self.longest_gap[group] = max(self.longest_gap.get(group, 0.0), round(gap, 1))

    async def follow(self, store: EtcdClient) -> None:
        """Run until cancelled. Raises EtcdError if a watch breaks."""
        await asyncio.gather(
            *(self._follow(store, collection_prefix(collection).encode()) for collection in ("minions", "leases"))
        )

    async def _follow(self, store: EtcdClient, prefix: bytes) -> None:
        async for response in store.watch(prefix, range_end(prefix), 1, lambda _: None):
            for event in response.events:
                if event.kv.value:  # a deletion has none
                    self.observe(json.loads(event.kv.value), time.monotonic())
        raise RuntimeError(f"the watch of {prefix.decode()} ended")
