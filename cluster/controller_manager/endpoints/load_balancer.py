"""
Assign pool addresses to Services of type LoadBalancer and record them in the Services' status.

Nodes announce the addresses (cluster/kube_proxy/load_balancer/). Without a pool this controller does nothing, because
another component may handle these Services.
"""

from collections.abc import Sequence

from cluster.api import resources
from cluster.client.controller import Controller
from cluster.clock import utc_now
from cluster.controller_manager.context import Context, enqueue_all
from cluster.controller_manager.endpoints.address_pools import (
    POOL,
    POOL_LABEL,
    NoAddress,
    annotation_of,
    choose_address,
    has_gap,
    ignored_settings,
    is_balanced,
    may_share,
    read_pool,
    wanted_address,
    wanted_addresses,
)
from cluster.controller_manager.endpoints.previous_addresses import (
    PREVIOUS,
    is_in_pools,
    previous_addresses,
    previous_condition,
)
from cluster.controller_manager.pods import condition
from cluster.machinery.objects import Key, Object, is_being_deleted, key_of
from cluster.machinery.status_errors import NotFound
from cluster.machinery.timestamps import format_time
from cluster.net.families import IPV4, IPV6, Family, Network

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
        self._warned: dict[Key, dict[str, list[str]]] = {}
        self.controller = Controller("service-lb", self.reconcile, workers=1)
        enqueue_all(self.controller, self._services)
        self._services.add_handler(on_update=self._service_updated, on_delete=self._retry)
        self._pools.add_handler(self._pool_changed, self._pool_changed, self._pool_changed)

    async def run(self) -> None:
        await self.controller.run()

    def _pool_changed(self, *versions: Object) -> None:
        if any(POOL_LABEL in (obj["metadata"].get("labels") or {}) for obj in versions):
            for service in self._services.list():
                self.controller.enqueue(service)

    def _service_updated(self, old: Object, new: Object) -> None:
        if set(_addresses_of(old)) - set(_addresses_of(new)) or condition(old, PREVIOUS) != condition(new, PREVIOUS):
            self._retry(old)

    def _retry(self, _: Object) -> None:
        """Requeue Services that are waiting for an address, because one may have been freed."""
        for service in self._services.list():
            if is_balanced(service) and len(_addresses_of(service)) < len(_families_of(service)):
                self.controller.enqueue(service)

    async def reconcile(self, key: Key) -> None:
        service = self._services.get(key)
        if service is None or is_being_deleted(service):
            self._warned.pop(key, None)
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
        self._warn(service, "NotHonoured", list(ignored_settings(service)))
        current = _addresses_of(service) if managed else ()
        lost = [address for address in current if not is_in_pools(address, pools)]
        if lost and not is_complete:
            return  # a mistake must not move addresses, which DNS records point to
        previous = previous_condition(service, lost, pools, utc_now())
        try:
            pools = self._requested_pools(service, pools)
        except NoAddress as mistake:
            if current:
                self._warn(service, "SyncLoadBalancerFailed", [f"Keeping the address: {mistake}"])
            else:
                await self._reject(service, mistake, previous)
            return
        self._warn(service, "SyncLoadBalancerFailed", [])
        try:
            addresses = self._addresses(service, pools)
        except NoAddress as rejection:
            await self._reject(service, rejection, previous)
            return
        self._assigned[key] = addresses
        if addresses != current:
            self._events.record(service, "Normal", "EnsuredLoadBalancer", f"Assigned address {' and '.join(addresses)}")
        if addresses != current or previous != condition(service, PREVIOUS):
            await self._write(service, addresses, "Assigned", "", previous)

    def _requested_pools(self, service: Object, pools: list[Network]) -> list[Network]:
        """Return the pools that the Service may use. Raises NoAddress if its annotations have a mistake."""
        wanted_addresses(service)
        if (name := annotation_of(service, POOL)) and not (pools := self._known_pools(name)[0]):
            raise NoAddress(f"the address pool {name!r} of the annotation {POOL} does not exist or has no addresses")
        return pools

    def _warn(self, service: Object, reason: str, messages: list[str]) -> None:
        """Record the messages that the previous call for this Service and reason did not have."""
        before = self._warned.setdefault(key_of(service), {})
        for message in messages:
            if message not in before.get(reason, ()):
                self._events.record(service, "Warning", reason, message)
        before[reason] = messages

    async def _reject(self, service: Object, error: NoAddress, previous: Object | None) -> None:
        self._assigned.pop(key_of(service), None)
        if (condition(service, BALANCED) or {}).get("message") != str(error):
            self._events.record(service, "Warning", "SyncLoadBalancerFailed", f"Cannot assign an address: {error}")
        elif previous == condition(service, PREVIOUS):
            return
        await self._write(service, (), "NoAddress", str(error), previous)

    def _addresses(self, service: Object, pools: list[Network]) -> tuple[str, ...]:
        """Return one address per IP family that the Service and the pools share. Raises NoAddress if there is none."""
        named, known = _families_of(service), {pool.version for pool in pools}
        families = [
            address for address in named if address.version in known or wanted_address(service, address)
        ] or named[:1]
        prefers = service["spec"].get("ipFamilyPolicy") == "PreferDualStack"
        addresses: list[str] = []
        errors: list[NoAddress] = []
        for family in families:
            try:
                addresses.append(self._address(service, pools, family))
            except NoAddress as rejection:
                if not prefers or wanted_address(service, family):
                    raise
                errors.append(rejection)
        if not addresses:
            raise errors[0]
        return tuple(addresses)

    def _address(self, service: Object, pools: list[Network], family: Family) -> str:
        """Return the Service's previous or current address if it is valid, otherwise a new one. Raises NoAddress."""
        now = utc_now()
        taken: dict[str, list[Object]] = {}
        reserved: list[tuple[str, Object]] = []
        for other in self._services.list():
            if key_of(other) != key_of(service) and is_balanced(other):
                for address in {*_addresses_of(other), *self._assigned.get(key_of(other), ())}:
                    taken.setdefault(address, []).append(other)
                reserved += ((address, other) for address in previous_addresses(other, now))
        present = family.first_of(self._assigned.get(key_of(service)) or _addresses_of(service))
        wanted = wanted_address(service, family)
        for known in filter(None, (family.first_of(previous_addresses(service, now)), present)):
            is_free = all(may_share(service, holder) for holder in taken.get(known, ()))
            if is_free and wanted in ("", known) and is_in_pools(known, pools):
                return known
        for address, other in reserved:
            taken.setdefault(address, []).append(other)
        hosts = {
            address["address"]
            for node in self._nodes.list()
            for address in (node.get("status") or {}).get("addresses") or ()
        }
        return choose_address(service, pools, taken, hosts, family)

    def _known_pools(self, name: str = "") -> tuple[list[Network], bool]:
        """Return the addresses of all valid pools, or of the named one, and whether every pool is valid."""
        networks: list[Network] = []
        is_complete = True
        for pool in self._pools.list():
            if POOL_LABEL in (pool["metadata"].get("labels") or {}):
                try:
                    networks += read_pool(pool, name)
                    if has_gap(pool):
                        raise ValueError("the ConfigMap or one of its keys has no addresses")
                except ValueError as error:
                    is_complete = False
                    self._events.record(
                        pool,
                        "Warning",
                        "InvalidAddressPool",
                        f"Invalid address pool; Services keep their addresses: {error}",
                    )
        return networks, is_complete

    async def _write(
        self, service: Object, addresses: Sequence[str], reason: str, message: str, previous: Object | None = None
    ) -> None:
        """Write the Service's addresses and condition. An empty `reason` removes the conditions."""
        now = utc_now()
        status = service.get("status") or {}
        conditions = [
            existing for existing in status.get("conditions") or () if existing.get("type") not in (BALANCED, PREVIOUS)
        ]
        if reason:
            conditions.append(
                {
                    "type": BALANCED,
                    "status": "True" if addresses else "False",
                    "reason": reason,
                    "message": message,
                    "lastTransitionTime": format_time(now),
                }
            )
        if previous:
            conditions.append(previous)
        ingress = [{"ip": address, "ipMode": "VIP"} for address in addresses] or None
        wanted = {"status": {"conditions": conditions, "loadBalancer": {"ingress": ingress}}}
        key = key_of(service)
        try:
            await self._client.patch(
                resources.SERVICES, key.name, wanted, namespace=key.namespace, subresource="status"
            )
        except NotFound:
            return


def _families_of(service: Object) -> list[Family]:
    return [IPV6 if name == "IPv6" else IPV4 for name in service["spec"].get("ipFamilies") or ["IPv4"]]


def _addresses_of(service: Object) -> tuple[str, ...]:
    ingress = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    return tuple(entry["ip"] for entry in ingress if entry.get("ip"))
