"""
Allocates cluster IPs and node ports that are unique across all apiservers.

An IP is allocated by creating its IPAddress object and a port by creating a key, so the store resolves races.
Source of the rules: k8s.io/kubernetes, pkg/registry/core/service/{ipallocator,portallocator}.
"""

import ipaddress
import itertools
import random
from collections.abc import Awaitable, Callable, Iterable, Iterator

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.apiserver.registry.service_ranges import ready_ranges
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import AlreadyExists
from cluster.net.families import Network, family_of, networks_by_family
from cluster.store.object_store import ObjectStore

IP_ADDRESSES = resources.named("ipaddresses.networking.k8s.io")
NODE_PORTS_PREFIX = "hanse/nodeports"
_MANAGED_BY = "ipallocator.k8s.io"
_TRIES = 64
_DRY_RUN_PORT = 32_768

CreateObject = Callable[[Resource, Object], Awaitable[Object]]
DeleteObject = Callable[[Resource, str, str], Awaitable[bool]]
Rollback = list[Callable[[], Awaitable[None]]]
"""Callbacks that release the allocations made so far."""


class NotAllocated(Exception):
    """The requested address or port is not available. The message is upstream's."""


class RangeIsFull(Exception):
    """All addresses or ports are allocated."""


class Allocator:
    """Allocates and releases cluster IPs and node ports."""

    def __init__(
        self,
        store: ObjectStore,
        create: CreateObject,
        delete: DeleteObject,
        cidr: str,
        ports: tuple[int, int],
        service_cidrs: Callable[[], Iterable[Object]] = tuple,
    ) -> None:
        """
        Create the allocator.

        Args:
            cidr: The server's service CIDR, or one per IP family, separated by a comma.
            service_cidrs: Returns the ServiceCIDR objects, which can add ranges.
        """
        self._store = store
        self._create = create
        self.delete = delete
        self._networks = {
            family.name: ipaddress.ip_network(network) for family, network in networks_by_family(cidr).items()
        }
        self._ports = ports
        self._service_cidrs = service_cidrs

    @property
    def families(self) -> tuple[str, ...]:
        """The IP families available to Services, named as in `ipFamilies`. The first is the default."""
        return tuple(self._networks)

    async def allocate_address(
        self, wanted: str, namespace: str, name: str, rollback: Rollback, *, dry_run: bool, family: str = ""
    ) -> str:
        """
        Allocate `wanted`, or any free address of `family` (default: the first). A dry run allocates nothing.

        Raises NotAllocated or RangeIsFull.
        """
        own = self._networks[family or self.families[0]]
        more = ready_ranges(self._service_cidrs(), own)
        if wanted:
            address = ipaddress.ip_address(wanted)
            if address not in own and not any(address in network for network in more):
                if dry_run:
                    outside = f"the provided IP ({wanted}) is not in the valid range"
                    raise NotAllocated(f"{outside}. The range of valid IPs is {own}")
                raise NotAllocated("the provided network does not match the current range")
            if not dry_run and not await self._reserve(wanted, namespace, name, rollback):
                raise NotAllocated("provided IP is already allocated")
            return wanted
        if dry_run:
            return str(own.network_address)
        for free in itertools.chain(_candidates(own), *map(_candidates, more)):
            if await self._reserve(free, namespace, name, rollback):
                return free
        raise RangeIsFull("range is full")

    async def _reserve(self, address: str, namespace: str, name: str, rollback: Rollback) -> bool:
        obj: Object = {
            "kind": "IPAddress",
            "apiVersion": "networking.k8s.io/v1",
            "metadata": {
                "name": address,
                "labels": {
                    "ipaddress.kubernetes.io/ip-family": family_of(address).name,
                    "ipaddress.kubernetes.io/managed-by": _MANAGED_BY,
                },
            },
            "spec": {"parentRef": {"resource": "services", "namespace": namespace, "name": name}},
        }
        try:
            await self._create(IP_ADDRESSES, obj)
        except AlreadyExists:
            return False
        rollback.append(lambda: self.free_address(address))
        return True

    async def free_address(self, address: str) -> None:
        await self.delete(IP_ADDRESSES, "", address)

    async def allocate_port(self, wanted: int, name: str, rollback: Rollback) -> int:
        """Allocate `wanted`, or any free port if it is 0. Raises NotAllocated or RangeIsFull."""
        first, last = self._ports
        if wanted:
            if not first <= wanted <= last:
                text = f"provided port is not in the valid range. The range of valid ports is {first}-{last}"
                raise NotAllocated(text)
            if not await self._reserve_port(wanted, name, rollback):
                raise NotAllocated("provided port is already allocated")
            return wanted
        tries = [random.randint(first, last) for _ in range(_TRIES)]  # noqa: S311
        candidates: Iterable[int] = itertools.chain(tries, range(first, last + 1))
        for port in candidates:
            if await self._reserve_port(port, name, rollback):
                return port
        raise RangeIsFull("range is full")

    async def _reserve_port(self, port: int, name: str, rollback: Rollback) -> bool:
        if not await self._store.reserve(NODE_PORTS_PREFIX, str(port), name):
            return False
        rollback.append(lambda: self.free_port(port))
        return True

    async def free_port(self, port: int) -> None:
        await self._store.release(NODE_PORTS_PREFIX, str(port))


class Ports:
    """Allocates the node ports for one write. A dry run only simulates the allocation."""

    def __init__(self, allocator: Allocator, name: str, rollback: Rollback, *, dry_run: bool) -> None:
        self._allocator = allocator
        self._name = name
        self._rollback = rollback
        self._dry_run = dry_run
        self._tried: set[int] = set()

    async def take(self, wanted: int = 0) -> int:
        """Allocate `wanted`, or any free port. Raises NotAllocated or RangeIsFull."""
        if not self._dry_run:
            return await self._allocator.allocate_port(wanted, self._name, self._rollback)
        if wanted in self._tried:
            raise NotAllocated("provided port is already allocated")
        port = wanted or max(self._tried, default=_DRY_RUN_PORT) + 1
        self._tried.add(port)
        return port


def _candidates(network: Network) -> Iterator[str]:
    """Yield random addresses above the band reserved for static IPs, then all addresses."""
    size = network.num_addresses
    band = min(max(16, size // 16), 256) if size > 32 else 1
    first = int(network.network_address)
    for _ in range(_TRIES if size > 2 else 0):
        yield str(ipaddress.ip_address(first + random.randint(band, size - 2)))  # noqa: S311
    for offset in range(size - 2, 0, -1):
        yield str(ipaddress.ip_address(first + offset))
