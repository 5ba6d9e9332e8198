"""
The ServiceCIDR controller: marks a range ready and blocks its deletion while its addresses are in use.

`would_orphan_addresses` is pure. Source: kube-controller-manager, pkg/controller/servicecidrs.
"""

import ipaddress
from collections.abc import Iterable, Sequence

from cluster.api import resources
from cluster.client.controller import Controller, Requeue
from cluster.clock import utc_now
from cluster.controller_manager.context import Context, enqueue_all
from cluster.controller_manager.pods import condition
from cluster.machinery.objects import Key, Object, is_being_deleted
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import format_time, parse_time
from cluster.net.families import Network

SERVICE_CIDRS = resources.named("servicecidrs.networking.k8s.io")
IP_ADDRESSES = resources.named("ipaddresses.networking.k8s.io")
FINALIZER = "networking.k8s.io/service-cidr-finalizer"
MANAGED_BY, ALLOCATOR = "ipaddress.kubernetes.io/managed-by", "ipallocator.k8s.io"
DELETION_PAUSE = 10.0  # seconds for all API servers to stop allocating from the range
_IN_USE = "There are still IPAddresses referencing the ServiceCIDR, please remove them or create a new ServiceCIDR"


def networks_of(service_cidr: Object) -> list[Network]:
    return [ipaddress.ip_network(cidr, strict=False) for cidr in service_cidr["spec"].get("cidrs") or ()]


def _contains(outer: Network, inner: Network) -> bool:
    return outer.version == inner.version and inner.subnet_of(outer)  # type: ignore[arg-type]  # of one version


def is_allocatable(network: Network, address: str) -> bool:
    """Return whether the address is allocatable from the network: not its first, nor the IPv4 broadcast address."""
    host = ipaddress.ip_address(address)
    last = network.broadcast_address if network.version == 4 else None
    return host in network and host not in (network.network_address, last)


def would_orphan_addresses(terminating: Object, all_cidrs: Iterable[Object], addresses: Iterable[str]) -> bool:
    """Return whether deleting the range would leave a Service address outside all other ranges."""
    others = [
        network
        for other in all_cidrs
        if other["metadata"]["name"] != terminating["metadata"]["name"]
        for network in networks_of(other)
    ]
    alone = [own for own in networks_of(terminating) if not any(_contains(other, own) for other in others)]
    if not alone:
        return False
    return any(
        any(is_allocatable(own, address) for own in alone)
        and not any(is_allocatable(other, address) for other in others)
        for address in addresses
    )


class ServiceCidrController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._ranges = context.informers.of(SERVICE_CIDRS)
        self._addresses = context.informers.of(IP_ADDRESSES)
        self.controller = Controller("service-cidr", self.reconcile, workers=1)
        enqueue_all(self.controller, self._ranges)
        self._ranges.add_handler(self._enqueue_terminating, on_delete=self._enqueue_terminating)
        self._addresses.add_handler(on_delete=self._enqueue_terminating)

    async def run(self) -> None:
        await self.controller.run()

    def _enqueue_terminating(self, _: Object) -> None:
        """Requeue terminating ranges, which a new range or a released address may unblock."""
        for service_cidr in self._ranges.list():
            if is_being_deleted(service_cidr):
                self.controller.enqueue(service_cidr)

    async def reconcile(self, key: Key) -> Requeue | None:
        service_cidr = self._ranges.get(key)
        if service_cidr is None:
            return None
        guarded = FINALIZER in (service_cidr["metadata"].get("finalizers") or ())
        if not is_being_deleted(service_cidr):
            await self._set_ready(service_cidr, "True", "", "Kubernetes Service CIDR is ready", guard=not guarded)
            return None
        if not guarded:
            return None
        if would_orphan_addresses(service_cidr, self._ranges.list(), self._allocated_addresses()):
            await self._set_ready(service_cidr, "False", "Terminating", _IN_USE)
            return None
        deleted = parse_time(service_cidr["metadata"]["deletionTimestamp"])
        left = DELETION_PAUSE - (utc_now() - deleted).total_seconds()
        if left > 0:
            return Requeue(left)
        await self._patch(key.name, {"metadata": {"$deleteFromPrimitiveList/finalizers": [FINALIZER]}})
        return None

    def _allocated_addresses(self) -> Sequence[str]:
        return [
            address["metadata"]["name"]
            for address in self._addresses.list()
            if (address["metadata"].get("labels") or {}).get(MANAGED_BY) == ALLOCATOR
        ]

    async def _set_ready(
        self, service_cidr: Object, status: str, reason: str, message: str, *, guard: bool = False
    ) -> None:
        """Set the Ready condition. With `guard`, add the finalizer first, because a ready range must have it."""
        name = service_cidr["metadata"]["name"]
        if guard:
            await self._patch(name, {"metadata": {"finalizers": [FINALIZER]}})
        before = condition(service_cidr, "Ready") or {}
        if (before.get("status"), before.get("reason") or "", before.get("message")) == (status, reason, message):
            return
        now = format_time(utc_now())
        ready = {"type": "Ready", "status": status, "reason": reason, "message": message, "lastTransitionTime": now}
        await self._patch(name, {"status": {"conditions": [ready]}}, "status")

    async def _patch(self, name: str, patch: Object, subresource: str = "") -> None:
        try:
            await self._client.patch(SERVICE_CIDRS, name, patch, patch_type="strategic", subresource=subresource)
        except NotFound:
            return
