"""
Maintains the Service default/kubernetes, whose endpoints are exactly the running apiservers.

Each server renews a leased key every few seconds and writes the endpoints from the existing keys. A server deletes its
key on shutdown; the key of a crashed server expires with its lease.
Source: k8s.io/kubernetes, pkg/controlplane/reconcilers/lease.go.
"""

import asyncio
import ipaddress
import logging

from cluster.api import resources
from cluster.apiserver.registry.registry import Registry
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict
from cluster.net.families import family_of
from cluster.store.backend import StoreError
from cluster.store.object_store import ObjectStore

log = logging.getLogger(__name__)

LEASE_PREFIX = "masterleases"
INTERVAL, TTL = 8.0, 12
"""Seconds. A crashed server leaves the endpoints within TTL, plus one second for etcd to expire the lease."""
RETRY = 1.0


class EndpointReconciler:
    def __init__(self, registry: Registry, store: ObjectStore, address: str, port: int, service_address: str) -> None:
        self._registry = registry
        self._store = store
        self._address = address
        self._port = port
        self._service_address = service_address
        self.server_removed = asyncio.Event()
        """Set when a server's key is deleted."""

    async def run(self) -> None:
        """Reconcile until cancelled."""
        while True:
            pause = 0.0
            try:
                await self.reconcile()
                async with asyncio.timeout(INTERVAL):
                    while True:
                        await self.server_removed.wait()
                        self.server_removed.clear()
                        await self._publish()
            except TimeoutError:
                pass  # time to renew the lease
            except (ApiError, StoreError) as error:
                log.warning("cannot update the endpoints of default/kubernetes: %s", error)
                pause = RETRY
            await asyncio.sleep(pause)

    async def reconcile(self) -> None:
        await self._store.keep(LEASE_PREFIX, self._address, TTL)
        await self._ensure(resources.SERVICES, self._service(), ("ports",))
        await self._publish()

    async def leave(self) -> None:
        """Remove this server from the endpoints."""
        await self._store.release(LEASE_PREFIX, self._address)
        await self._publish()

    async def _publish(self) -> None:
        addresses = sorted(map(ipaddress.ip_address, await self._store.names(LEASE_PREFIX)))
        # A machine without a network advertises its loopback address, which is not a valid endpoint.
        alive = [str(address) for address in addresses if not address.is_loopback]
        if alive:
            await self._ensure(resources.ENDPOINTS, self._endpoints(alive), ())
            await self._ensure(resources.ENDPOINT_SLICES, self._slice(alive), ())

    async def _ensure(self, resource: resources.Resource, wanted: Object, spec_fields: tuple[str, ...]) -> None:
        """Create the object or correct it, keeping fields that others added to a Service's spec."""
        present = self._registry.get(resource, "default", "kubernetes")
        if present is None:
            try:
                await self._registry.create(resource, wanted)
            except AlreadyExists:
                return
            return
        corrected = copy_object(present)
        for name, value in wanted.items():
            if name == "spec":
                corrected["spec"].update({field: value[field] for field in spec_fields})
            elif name != "metadata":
                corrected[name] = value
        if corrected != present:
            try:
                await self._registry.update(resource, corrected)
            except Conflict:
                log.debug("another server corrected %s default/kubernetes first", resource.plural)

    def _service(self) -> Object:
        return {
            "kind": "Service",
            "apiVersion": "v1",
            "metadata": {
                "name": "kubernetes",
                "namespace": "default",
                "labels": {"component": "apiserver", "provider": "kubernetes"},
            },
            "spec": {
                "type": "ClusterIP",
                "clusterIP": self._service_address,
                "sessionAffinity": "None",
                "ports": [{"name": "https", "protocol": "TCP", "port": 443, "targetPort": self._port}],
            },
        }

    def _endpoints(self, alive: list[str]) -> Object:
        return {
            "kind": "Endpoints",
            "apiVersion": "v1",
            "metadata": {
                "name": "kubernetes",
                "namespace": "default",
                "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"},
            },
            "subsets": [
                {
                    "addresses": [{"ip": address} for address in alive],
                    "ports": [{"name": "https", "port": self._port, "protocol": "TCP"}],
                }
            ],
        }

    def _slice(self, alive: list[str]) -> Object:
        return {
            "kind": "EndpointSlice",
            "apiVersion": "discovery.k8s.io/v1",
            "metadata": {
                "name": "kubernetes",
                "namespace": "default",
                "labels": {"kubernetes.io/service-name": "kubernetes"},
            },
            "addressType": family_of(alive[0]).name,
            "endpoints": [{"addresses": [address], "conditions": {"ready": True}} for address in alive],
            "ports": [{"name": "https", "port": self._port, "protocol": "TCP"}],
        }
