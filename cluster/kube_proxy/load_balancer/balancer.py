"""
Layer 2 load balancer: one node holds and announces each LoadBalancer IP. Runs inside kube-proxy.

It is idle while no Service has such an IP. A holder that cannot reach the API keeps its addresses, because the entire
control plane may be down, and releases one as soon as another node announces it.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from ipaddress import ip_interface

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.client.metrics import Gauge
from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.kube_proxy.announced_address import (
    ANNOUNCEMENTS,
    REFRESH,
    VirtualAddress,
    VirtualAddressError,
    announce,
    held_on,
    put,
    remove,
)
from cluster.kube_proxy.load_balancer.address_claims import claims_of_others, ipv6_claims_of_others
from cluster.kube_proxy.load_balancer.addresses import LoadBalancerAddresses
from cluster.kube_proxy.load_balancer.ownership import (
    LEASE_DURATION,
    MAX_CONTENDERS,
    TURN,
    Heartbeats,
    address_in,
    candidate_rank,
    contenders,
    eligible_nodes,
    lease_of,
    precedence,
)
from cluster.kube_proxy.pod_network.links import PodNetworkError, parent_of
from cluster.machinery.objects import Key, Object
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict, NotFound
from cluster.machinery.timestamps import format_micro_time
from cluster.net.families import family_of
from cluster.process.host_items import HostItem
from cluster.process.netlink import network_changes

log = logging.getLogger(__name__)

NAMESPACE = "kube-system"
LABEL = "hanse.io/balancer"
POLL_INTERVAL = 0.2  # seconds between checks while there are addresses
HEARTBEAT_INTERVAL = 1.0  # seconds between renewals of a holder's Lease
RETRY = 2.0  # seconds
LINGER = 2.0
"""Seconds that the old holder keeps serving after a planned move, until all neighbours have updated."""

HELD = Gauge("hanse_load_balancer_addresses_held", "LoadBalancer IPs held by this node.")


@dataclass(slots=True)
class _OwnedAddress:
    since: float
    announced: int = 0
    """Number of announcements sent."""
    until: float = 0.0
    """When to release the address after another node took over; 0 to keep it."""

    def is_due(self, now: float) -> bool:
        if self.announced < len(ANNOUNCEMENTS):
            return now - self.since >= ANNOUNCEMENTS[self.announced]
        return now - self.since >= ANNOUNCEMENTS[-1] + REFRESH * (self.announced - len(ANNOUNCEMENTS) + 1)


class Balancer:
    def __init__(
        self,
        client: ApiClient,
        node_name: str,
        node_addresses: Sequence[str],
        nodes: Informer,
        wanted: LoadBalancerAddresses,
    ) -> None:
        self._client = client
        self._node, self._node_address = node_name, node_addresses[0]
        self._has_ipv6 = any(":" in address for address in node_addresses)
        self._nodes, self._wanted = nodes, wanted
        self._leases = self._new_informer()
        self._known_nodes: tuple[frozenset[str], list[str]] | None = None
        """The eligible nodes, and the precedence of all. None after a Node has changed."""
        nodes.add_handler(self._nodes_changed, self._nodes_changed, self._nodes_changed)
        self._interface = ""
        self._held: dict[str, _OwnedAddress] = {}
        self._changing = asyncio.Lock()
        """Prevents that an address is restored just after its release."""
        self._free_since: dict[str, float] = {}
        self._heartbeats = Heartbeats()
        self._renewed_at = 0.0
        """When this node's Lease was last renewed."""
        self._yielded: set[str] = set()
        """Addresses that another host claimed while the API was unreachable."""
        self._disputed: set[str] = set()
        """Addresses for which a conflict with a host outside the cluster has been logged."""

    async def run(self) -> None:
        """Run until cancelled. Addresses stay on the interface, so that a restart does not move them."""
        await self._nodes.wait_synced()
        await self._wanted.wait_first()
        while not self._interface:
            try:
                self._interface = (await asyncio.to_thread(parent_of, self._node_address))[0]
            except PodNetworkError as error:
                log.error("cannot serve LoadBalancer IPs on this node: %s", error)
                await asyncio.sleep(REFRESH)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_claims(claims_of_others), name="claims of addresses")
            if self._has_ipv6:
                tasks.create_task(self._watch_claims(ipv6_claims_of_others), name="claims of IPv6 addresses")
            tasks.create_task(self._heartbeat_loop(), name="balancer's heartbeat")
            tasks.create_task(self._serve(), name="announcements of addresses")
            tasks.create_task(self._keep_addresses(), name="repair of addresses")
            while True:
                watching = tasks.create_task(self._leases.run(), name="watch balancers")
                await self._compete()
                watching.cancel()
                self._leases, self._free_since = self._new_informer(), {}
                while not self._is_involved():  # noqa: ASYNC110  (it depends on Nodes, Services and endpoints)
                    await asyncio.sleep(HEARTBEAT_INTERVAL)

    def _new_informer(self) -> Informer:
        return Informer(self._client, resources.LEASES, namespace=NAMESPACE, label_selector=LABEL)

    async def _compete(self) -> None:
        """Acquire and release addresses for as long as this node holds one or is a contender."""
        await self._leases.wait_synced()
        await self._drop_leftovers()
        while self._is_involved():
            try:
                async with asyncio.timeout(LEASE_DURATION):
                    await self._reconcile()
            except (ApiError, TimeoutError) as error:
                log.warning("cannot determine the holders of LoadBalancer IPs, retrying: %r", error)
            except VirtualAddressError as error:
                log.error("%s", error)
                await asyncio.sleep(RETRY)
            await asyncio.sleep(POLL_INTERVAL if self._wanted or self._held else HEARTBEAT_INTERVAL)

    def _is_involved(self) -> bool:
        if len(self._nodes) <= MAX_CONTENDERS or self._held or self._yielded:
            return True
        eligible, order = self._current_nodes()
        return any(
            self._holder(address) == self._node
            or self._node in contenders(self._wanted.candidates(keys, eligible), order)
            for address, keys in self._wanted.by_address().items()
        )

    def _nodes_changed(self, *_: Object) -> None:
        self._known_nodes = None

    def _current_nodes(self) -> tuple[frozenset[str], list[str]]:
        if self._known_nodes is None:
            self._known_nodes = eligible_nodes(self._nodes.list()), precedence(self._nodes.list())
        return self._known_nodes

    # --- address ownership ---

    def _lease_for(self, address: str) -> Object | None:
        return self._leases.get(Key(NAMESPACE, lease_of(address)))

    def _holder(self, address: str) -> str:
        return _holder_of(self._lease_for(address))

    def _is_alive(self, node: str, now: float) -> bool:
        lease = self._leases.get(Key(NAMESPACE, _heartbeat_of(node)))
        return self._heartbeats.is_alive(node, str(((lease or {}).get("spec") or {}).get("renewTime")), now)

    async def _reconcile(self) -> None:
        now = monotonic()
        eligible, _ = self._current_nodes()
        owners = self._wanted.by_address()
        for address in self._held.keys() - owners.keys():
            await self._drop(address)
            if self._holder(address) == self._node:
                await self._delete_lease(address)
        for address, keys in owners.items():
            await self._reconcile_address(address, lambda keys=keys: self._wanted.candidates(keys, eligible), now)  # type: ignore[misc]

    async def _reconcile_address(self, address: str, find_candidates: Callable[[], frozenset[str]], now: float) -> None:
        """Acquire, keep or release one address."""
        lease = self._lease_for(address)  # writes are conditional on this version
        holder = _holder_of(lease)
        if holder == self._node:
            self._free_since.pop(address, None)
            if address in self._yielded:
                return
            if address not in self._held:
                await self._take(address)
            self._held[address].until = 0.0
            able = find_candidates()
            if able and self._node not in able:
                log.info("releasing %s to another node", address)
                await self._write(address, lease, "")
            return
        self._yielded.discard(address)
        if holder and self._is_alive(holder, now):
            self._free_since.pop(address, None)
            if address in self._held and not self._held[address].until:
                self._held[address].until = now + LINGER
            return
        _, order = self._current_nodes()
        waited, able = now - self._free_since.setdefault(address, now), contenders(find_candidates(), order)
        if self._node in able and waited >= TURN * candidate_rank(address, self._node, able):
            await self._renew_lease()
            if await self._write(address, lease, self._node):
                await self._take(address)

    # --- Leases --------------------------------------------------------------------------------------------

    async def _write(self, address: str, known: Object | None, holder: str) -> bool:
        """Set the Lease's holder with compare-and-swap. Return False if another node wrote first."""
        name = lease_of(address)
        try:
            if known is None:
                await self._client.create(resources.LEASES, _lease(name, holder))
            else:
                version = known["metadata"]["resourceVersion"]
                body = _lease(name, holder)
                body["metadata"]["resourceVersion"] = version
                await self._client.update(resources.LEASES, body)
        except (Conflict, AlreadyExists, NotFound):
            return False
        return True

    async def _delete_lease(self, address: str) -> None:
        try:
            await self._client.delete(resources.LEASES, lease_of(address), namespace=NAMESPACE)
        except NotFound:
            return

    async def _heartbeat_loop(self) -> None:
        while True:
            if self._held or self._yielded:
                try:
                    async with asyncio.timeout(LEASE_DURATION / 2):
                        await self._renew_lease()
                        await self._reclaim()
                except (ApiError, TimeoutError) as error:
                    log.warning("cannot renew this node's load balancer Lease: %r", error)
            await asyncio.sleep(HEARTBEAT_INTERVAL)

    async def _reclaim(self) -> None:
        """Once the API is reachable again, reclaim yielded addresses whose Lease still names this node."""
        for address in list(self._yielded):
            lease = await self._client.get(resources.LEASES, lease_of(address), namespace=NAMESPACE)
            if lease["spec"].get("holderIdentity") == self._node:
                self._yielded.discard(address)

    async def _renew_lease(self) -> None:
        if monotonic() - self._renewed_at < HEARTBEAT_INTERVAL / 2:
            return
        name = _heartbeat_of(self._node)
        try:
            body = {"spec": _lease(name, self._node)["spec"]}
            await self._client.patch(resources.LEASES, name, body, namespace=NAMESPACE)
        except NotFound:
            await self._client.create(resources.LEASES, _lease(name, self._node))
        self._renewed_at = monotonic()

    # --- the network ---------------------------------------------------------------------------------------

    async def _serve(self) -> None:
        """Repeat announcements, and release addresses that another node has taken over."""
        while True:
            now = monotonic()
            for address, held in list(self._held.items()):
                if held.until and now >= held.until:
                    await self._drop(address)
                elif held.is_due(now):
                    held.announced += 1
                    await asyncio.to_thread(self._announce, address)
            HELD.set(len(self._held))
            await asyncio.sleep(POLL_INTERVAL)

    async def _keep_addresses(self) -> None:
        with network_changes() as changed:
            await HostItem("the LoadBalancer IPs", self._restore, VirtualAddressError).keep(changed)

    async def _restore(self) -> bool:
        async with self._changing:
            missing = {address for address, held in self._held.items() if not held.until}
            if missing:
                missing -= await asyncio.to_thread(held_on, self._interface)
            for address in missing:
                await asyncio.to_thread(put, self._on_link(address))
        return bool(missing)

    async def _watch_claims(self, claims: Callable[[str, Callable[[str, str], None]], Awaitable[None]]) -> None:
        while True:
            try:
                await claims(self._interface, self._on_foreign_claim)
            except OSError as error:
                log.warning("cannot listen for address announcements on %s: %s", self._interface, error)
            await asyncio.sleep(RETRY)

    def _on_link(self, address: str) -> VirtualAddress:
        return VirtualAddress(ip_interface(f"{address}/{family_of(address).bits}"), self._interface)

    async def _take(self, address: str) -> None:
        await asyncio.to_thread(put, self._on_link(address))
        self._held[address] = _OwnedAddress(monotonic())
        log.info("acquired %s", self._on_link(address))

    async def _drop(self, address: str) -> None:
        self._held.pop(address, None)
        try:
            async with self._changing:
                if await asyncio.to_thread(remove, self._on_link(address)):
                    log.info("released %s", self._on_link(address))
        except VirtualAddressError as error:
            log.error("%s", error)

    async def _drop_leftovers(self) -> None:
        """Remove addresses left from before a restart that this node no longer holds."""
        for lease in self._leases.list():
            address = address_in(lease["metadata"]["name"])
            if address and self._holder(address) != self._node:
                await self._drop(address)

    def _announce(self, address: str) -> None:
        try:
            announce(self._on_link(address))
        except OSError as error:
            log.warning("cannot announce %s, will retry: %s", address, error)

    def _on_foreign_claim(self, address: str, mac: str) -> None:
        """Handle another host's announcement of an address."""
        held = self._held.get(address)
        if held is None or held.until or monotonic() - held.since < 2 * LINGER:
            return  # the previous holder keeps serving briefly
        if monotonic() - self._renewed_at < LEASE_DURATION - HEARTBEAT_INTERVAL:
            # Another node may have just acquired it.
            asyncio.get_running_loop().call_later(LINGER, self._on_address_conflict, address, mac)
            return
        log.info("%s was taken over by %s while the API was unreachable", address, mac)
        self._yielded.add(address)
        held.until = monotonic()

    def _on_address_conflict(self, address: str, mac: str) -> None:
        held = self._held.get(address)
        if held is not None and not held.until and address not in self._disputed:
            self._disputed.add(address)
            log.error("%s is also in use by %s, which is not a cluster node. Remove it from the pool.", address, mac)


def _holder_of(lease: Object | None) -> str:
    return str(((lease or {}).get("spec") or {}).get("holderIdentity") or "")


def _heartbeat_of(node: str) -> str:
    return f"balancer-{node}"


def _lease(name: str, holder: str) -> Object:
    now = format_micro_time(utc_now())
    return {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": {LABEL: ""}},
        "spec": {"holderIdentity": holder, "leaseDurationSeconds": int(LEASE_DURATION), "renewTime": now},
    }
