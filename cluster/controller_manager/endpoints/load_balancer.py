"""
Assign pool addresses to Services of type LoadBalancer and record them in the Services' status.

Nodes announce the addresses (cluster/kube_proxy/load_balancer/). Without a pool this controller does nothing, because
another component may handle these Services.
"""

import datetime
import logging
from collections.abc import Sequence
from ipaddress import ip_address

from cluster.api import resources
from cluster.client.controller import Controller
from cluster.controller_manager.context import Context, enqueue_all
from cluster.controller_manager.endpoints.address_pools import (
    POOL,
    POOL_LABEL,
    NoAddress,
    annotation_of,
    choose_address,
    is_balanced,
    may_share,
    read_pool,
    wanted_address,
)
from cluster.controller_manager.ownership import is_being_deleted
from cluster.controller_manager.pods import condition
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import format_time
from cluster.net.families import IPV4, IPV6, Family, Network

log = logging.getLogger(__name__)

BALANCED = "hanse.io/Balanced"
"""Service condition that is True while the Service has a pool address."""


class LoadBalancerController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._services = context.informers.of(resources.SERVICES)
        self._pools = context.informers.of(resources.CONFIG_MAPS, namespace="kube-system")
        self._nodes = context.informers.of(resources.NODES)
        self._events = context.events("service-controller")
        self._assigned: dict[Key, tuple[str, ...]] = {}
        """Addresses already assigned, which the cache may not show yet."""
        self.controller = Controller("service-lb", self.reconcile, workers=1)
        enqueue_all(self.controller, self._services)
        self._services.add_handler(on_update=self._service_updated, on_delete=self._retry)
        self._pools.add_handler(self._pool_changed, lambda _, new: self._pool_changed(new), self._pool_changed)

    async def run(self) -> None:
        await self.controller.run()

    def _pool_changed(self, config_map: Object) -> None:
        if POOL_LABEL in (config_map["metadata"].get("labels") or {}):
            for service in self._services.list():
                self.controller.enqueue(service)

    def _service_updated(self, old: Object, new: Object) -> None:
        if set(_addresses_of(old)) - set(_addresses_of(new)):
            self._retry(old)

    def _retry(self, _: Object) -> None:
        """Requeue Services that are waiting for an address, because one may have been freed."""
        for service in self._services.list():
            if is_balanced(service) and len(_addresses_of(service)) < len(_families_of(service)):
                self.controller.enqueue(service)

    async def reconcile(self, key: Key) -> None:
        service = self._services.get(key)
        if service is None or is_being_deleted(service):
            self._assigned.pop(key, None)
            return
        managed = condition(service, BALANCED) is not None
        pools, is_complete = self._known_pools()
        if not is_balanced(service):
            self._assigned.pop(key, None)
            if managed:
                await self._write(service, (), "", "")
            return
        if not pools and not managed:
            return
        if name := annotation_of(service, POOL):
            pools = self._known_pools(name)[0]
        if managed and _addresses_of(service) and (not is_complete or (name and not pools)):
            # A mistake in a pool or its name must not move addresses, which DNS records point to.
            if is_complete:
                self._events.record(
                    service, "Warning", "SyncLoadBalancerFailed", f"Keeping the address: {_empty(name)}"
                )
            return
        try:
            if name and not pools:
                raise NoAddress(_empty(name))
            addresses = self._addresses(service, pools)
        except NoAddress as rejection:
            self._assigned.pop(key, None)
            if (condition(service, BALANCED) or {}).get("message") != str(rejection):
                self._events.record(
                    service, "Warning", "SyncLoadBalancerFailed", f"Cannot assign an address: {rejection}"
                )
                await self._write(service, (), "NoAddress", str(rejection))
            return
        self._assigned[key] = addresses
        if addresses == _addresses_of(service) and managed:
            return
        self._events.record(service, "Normal", "EnsuredLoadBalancer", f"Assigned address {' and '.join(addresses)}")
        await self._write(service, addresses, "Assigned", "")

    def _addresses(self, service: Object, pools: list[Network]) -> tuple[str, ...]:
        """Return one address per IP family that the Service and the pools share. Raises NoAddress if there is none."""
        named, known = _families_of(service), {pool.version for pool in pools}
        families = [family for family in named if family.version in known] or named[:1]
        prefers = service["spec"].get("ipFamilyPolicy") == "PreferDualStack"
        found: list[str] = []
        errors: list[NoAddress] = []
        for family in families:
            try:
                found.append(self._address(service, pools, family))
            except NoAddress as rejection:
                if not prefers or wanted_address(service, family):
                    raise
                errors.append(rejection)
        if not found:
            raise errors[0]
        return tuple(found)

    def _address(self, service: Object, pools: list[Network], family: Family) -> str:
        """Return the Service's current address if it is still valid, otherwise a new one. Raises NoAddress."""
        taken: dict[str, list[Object]] = {}
        for other in self._services.list():
            if key_of(other) != key_of(service) and is_balanced(other):
                for address in {*_addresses_of(other), *self._assigned.get(key_of(other), ())}:
                    taken.setdefault(address, []).append(other)
        present = family.first_of(self._assigned.get(key_of(service)) or _addresses_of(service))
        wanted = wanted_address(service, family)
        inside = present and any(ip_address(present) in pool for pool in pools)
        if inside and wanted in ("", present) and all(may_share(service, each) for each in taken.get(present, ())):
            return present
        hosts = {
            address["address"]
            for node in self._nodes.list()
            for address in (node.get("status") or {}).get("addresses") or ()
        }
        return choose_address(service, pools, taken, hosts, family)

    def _known_pools(self, name: str = "") -> tuple[list[Network], bool]:
        """Return the addresses of all valid pools, or of the named one, and whether every pool is valid."""
        found: list[Network] = []
        is_complete = True
        for pool in self._pools.list():
            if POOL_LABEL in (pool["metadata"].get("labels") or {}):
                try:
                    found += read_pool(pool, name)
                except ValueError as error:
                    is_complete = False
                    self._events.record(
                        pool,
                        "Warning",
                        "InvalidAddressPool",
                        f"Invalid address pool; Services keep their addresses: {error}",
                    )
        return found, is_complete

    async def _write(self, service: Object, addresses: Sequence[str], reason: str, message: str) -> None:
        """Write the Service's addresses and condition. An empty `reason` removes the condition."""
        status = service.get("status") or {}
        conditions = [each for each in status.get("conditions") or () if each.get("type") != BALANCED]
        if reason:
            conditions.append(
                {
                    "type": BALANCED,
                    "status": "True" if addresses else "False",
                    "reason": reason,
                    "message": message,
                    "lastTransitionTime": format_time(datetime.datetime.now(datetime.UTC)),
                }
            )
        ingress = [{"ip": address, "ipMode": "VIP"} for address in addresses] or None
        wanted = {"status": {"conditions": conditions, "loadBalancer": {"ingress": ingress}}}
        key = key_of(service)
        try:
            await self._client.patch(
                resources.SERVICES, key.name, wanted, namespace=key.namespace, subresource="status"
            )
        except NotFound:
            return


def _empty(name: str) -> str:
    return f"the address pool {name!r} of the annotation {POOL} does not exist or has no addresses"


def _families_of(service: Object) -> list[Family]:
    return [IPV6 if name == "IPv6" else IPV4 for name in service["spec"].get("ipFamilies") or ["IPv4"]]


def _addresses_of(service: Object) -> tuple[str, ...]:
    ingress = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    return tuple(each["ip"] for each in ingress if each.get("ip"))
