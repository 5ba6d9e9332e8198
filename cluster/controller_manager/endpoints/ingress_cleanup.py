"""
Clean up after the built-in ingress is disabled on all nodes.

Removes the addresses of Ingresses and Gateways, and the Gateways' Services. Status written by other controllers is
kept. The ingress leader election Lease marks that cleanup may be needed and is deleted last. Without the Lease this
controller does nothing, and it adds no watches.
"""

import contextlib
import logging

from cluster.api import resources
from cluster.api.gateway_api import kinds
from cluster.api.ingress_classes import is_managed_ingress
from cluster.api.ingress_names import GATEWAY_SERVICE_LABEL, SERVICE
from cluster.api.resources import Resource
from cluster.client.controller import Controller, Requeue
from cluster.clock import monotonic
from cluster.controller_manager.context import Context
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import NotFound

log = logging.getLogger(__name__)

INGRESSES = resources.named("ingresses.networking.k8s.io")
CLASSES = resources.named("ingressclasses.networking.k8s.io")
RECHECK_INTERVAL = 5.0
"""Seconds between checks, and the wait after the Lease is released (another node would acquire it immediately)."""
LEASE_TIMEOUT = 20.0
"""Seconds without a renewal after which the Lease has no live holder. The leader renews every two seconds."""


class IngressCleanupController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._services = context.informers.of(resources.SERVICES)
        self._services.add_handler(on_delete=self._service_deleted)
        self._seen = ("", 0.0)
        """The Lease's last resourceVersion, and when it was first seen."""
        self.controller = Controller("ingress-cleanup", self._sync, workers=1)
        self.controller.queue.add(SERVICE)

    async def run(self) -> None:
        await self.controller.run()

    def _service_deleted(self, service: Object) -> None:
        if key_of(service) == SERVICE:
            self.controller.queue.add(SERVICE)

    async def _sync(self, _: Key) -> Requeue | None:
        if self._services.get(SERVICE) is not None:
            return None  # the ingress is still enabled
        try:
            lease = await self._client.get(resources.LEASES, SERVICE.name, namespace=SERVICE.namespace)
        except NotFound:
            return None
        if (version := lease["metadata"]["resourceVersion"]) != self._seen[0]:
            self._seen = version, monotonic()
        if monotonic() - self._seen[1] < (LEASE_TIMEOUT if lease["spec"].get("holderIdentity") else RECHECK_INTERVAL):
            return Requeue(RECHECK_INTERVAL)
        await self._clean()
        with contextlib.suppress(NotFound):
            await self._client.delete(resources.LEASES, SERVICE.name, namespace=SERVICE.namespace)
        log.info("the ingress is disabled on all nodes: removed the addresses of Ingresses and Gateways")
        return None

    async def _clean(self) -> None:
        """Remove the status and Services that the ingress wrote. Idempotent. Raises ApiError."""
        classes = {
            ingress_class["metadata"]["name"]: ingress_class
            for ingress_class in (await self._client.list(CLASSES))["items"]
        }
        for ingress in (await self._client.list(INGRESSES))["items"]:
            if is_managed_ingress(ingress, classes) and ((ingress.get("status") or {}).get("loadBalancer") or {}).get(
                "ingress"
            ):
                await self._write(INGRESSES, ingress, {"loadBalancer": {"ingress": None}})
        for service in self._services.list():
            if GATEWAY_SERVICE_LABEL in (service["metadata"].get("labels") or {}):
                with contextlib.suppress(NotFound):
                    key = key_of(service)
                    await self._client.delete(resources.SERVICES, key.name, namespace=key.namespace)
        gateway_classes = await self._items(kinds.GATEWAY_CLASSES)
        managed = kinds.managed_class_names(gateway_classes)
        for gateway_class in gateway_classes:
            if gateway_class["metadata"]["name"] in managed:
                await self._write(
                    kinds.GATEWAY_CLASSES,
                    gateway_class,
                    {"conditions": pending_conditions("Accepted"), "supportedFeatures": None},
                )
        for gateway in await self._items(kinds.GATEWAYS):
            if gateway["spec"]["gatewayClassName"] in managed:
                status = {
                    "conditions": pending_conditions("Accepted", "Programmed"),
                    "addresses": None,
                    "listeners": None,
                }
                await self._write(kinds.GATEWAYS, gateway, status)
        for kind in kinds.ROUTES:
            for route in await self._items(kind):
                parents = (route.get("status") or {}).get("parents") or []
                others = [parent for parent in parents if parent["controllerName"] != kinds.CONTROLLER]
                if others != parents:
                    await self._write(kind, route, {"parents": others})

    async def _items(self, kind: Resource) -> list[Object]:
        """List the objects of a kind; empty if its CRD is not installed."""
        try:
            return list((await self._client.list(kind))["items"])
        except NotFound:
            return []

    async def _write(self, resource: Resource, obj: Object, status: Object) -> None:
        key = key_of(obj)
        with contextlib.suppress(NotFound):
            change = {"status": status}
            await self._client.patch(resource, key.name, change, namespace=key.namespace, subresource="status")


def pending_conditions(*types: str) -> list[Object]:
    """Return the default conditions that the Gateway API CRDs define for unreconciled objects."""
    common = {"status": "Unknown", "reason": "Pending", "message": "Waiting for controller"}
    return [
        {"type": condition_type, **common, "lastTransitionTime": "1970-01-01T00:00:00Z"} for condition_type in types
    ]
