"""
Allocate a Pod CIDR to each Node from the cluster CIDR, one per IP family.

Source: kube-controller-manager, pkg/controller/nodeipam/ipam/range_allocator.go.
"""

import ipaddress
from collections.abc import Iterable, Iterator

from cluster.api import resources
from cluster.client.controller import Controller
from cluster.controller_manager.context import Context, enqueue_all
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.net.families import Network, networks_by_family


class RangeExhausted(Exception):
    """No Pod CIDR is free: --cluster-cidr is too small for the number of Nodes."""


class Ranges:
    """The Pod CIDR allocations of one IP family. Allocates the lowest free CIDR first."""

    def __init__(self, cluster: str, mask_size: int) -> None:
        self._cluster: Network = ipaddress.ip_network(cluster)
        self._mask_size = mask_size
        self._owner: dict[Network, str] = {}
        self._unexamined: Iterator[Network] | None = None
        """The subnets after the last allocated one. All earlier ones are taken until a CIDR is released."""

    def _all_subnets(self) -> Iterator[Network]:
        yield from self._cluster.subnets(new_prefix=self._mask_size)

    def occupy(self, node: str, cidrs: Iterable[str]) -> None:
        for network in map(ipaddress.ip_network, cidrs):
            if network.version == self._cluster.version:
                self._owner[network] = node

    def release(self, node: str) -> None:
        for network in [network for network, owner in self._owner.items() if owner == node]:
            del self._owner[network]
            self._unexamined = None

    def allocate(self, node: str) -> str:
        """
        Return the node's existing CIDR, or allocate one. Raises RangeExhausted.

        The cached Node may predate the last allocation, and allocating again would leak a CIDR.
        """
        for network, owner in self._owner.items():
            if owner == node:
                return str(network)
        if self._unexamined is None:
            self._unexamined = self._all_subnets()
        for network in self._unexamined:
            if not any(network.overlaps(taken) for taken in self._overlapping_allocations(network)):
                self._owner[network] = node
                return str(network)
        raise RangeExhausted(
            f"no Pod range is left for node {node}: {self._cluster} holds "
            f"{2 ** (self._mask_size - self._cluster.prefixlen)} of /{self._mask_size}. Use a larger --cluster-cidr."
        )

    def _overlapping_allocations(self, network: Network) -> Iterable[Network]:
        return (network,) if network in self._owner else [n for n in self._owner if n.prefixlen != self._mask_size]


def ranges_of(node: Object) -> list[str]:
    spec = node.get("spec") or {}
    return list(spec.get("podCIDRs") or ([spec["podCIDR"]] if spec.get("podCIDR") else []))


class NodeIpamController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._events = context.events("node-ipam-controller")
        sizes = context.settings.node_cidr_mask_sizes
        self._ranges = [
            Ranges(cidr, sizes[family.name])
            for family, cidr in networks_by_family(context.settings.cluster_cidr).items()
        ]
        self._nodes = context.informers.of(resources.NODES)
        self._nodes.add_handler(self._node_observed, lambda _, new: self._node_observed(new), self._node_deleted)
        self.controller = Controller("node-ipam", self.reconcile, workers=1)
        enqueue_all(self.controller, self._nodes)

    def _node_observed(self, node: Object) -> None:
        self._occupy(node["metadata"]["name"], ranges_of(node))

    def _node_deleted(self, node: Object) -> None:
        self._release(node["metadata"]["name"])

    def _occupy(self, node: str, cidrs: Iterable[str]) -> None:
        for ranges in self._ranges:
            ranges.occupy(node, cidrs)

    def _release(self, node: str) -> None:
        for ranges in self._ranges:
            ranges.release(node)

    async def run(self) -> None:
        await self.controller.run()

    async def reconcile(self, key: Key) -> None:
        """Allocate a Node's CIDRs. Runs in one worker after the cache has synced, so all allocations are known."""
        node = self._nodes.get(key)
        if node is None or ranges_of(node):
            return
        try:
            allocated = [ranges.allocate(key.name) for ranges in self._ranges]
        except RangeExhausted as error:
            self._events.record(node, "Normal", "CIDRNotAvailable", f"Node {key.name} status is now: CIDRNotAvailable")
            raise error
        patch = {
            "metadata": {"uid": node["metadata"]["uid"]},
            "spec": {"podCIDR": allocated[0], "podCIDRs": allocated},
        }
        try:
            await self._client.patch(resources.NODES, key.name, patch, patch_type="strategic")
        except ApiError:
            await self._resync_node(key.name)
            raise

    async def _resync_node(self, name: str) -> None:
        """Reread a Node after a failed write and make the allocations match its CIDRs."""
        try:
            node = await self._client.get(resources.NODES, name)
        except NotFound:
            self._release(name)
            return
        if current := ranges_of(node):
            self._release(name)
            self._occupy(name, current)
