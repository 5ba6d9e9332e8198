"""
Provide the cluster's Gateways as a source of routes for this node's HAProxy.

Every node translates the Gateways and registers itself as an endpoint of their Services. The leader writes those
Services and the statuses. Nothing happens unless the Gateway API CRDs are installed.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial

from cluster.api import resources
from cluster.api.endpoint_slices import SERVICE_LABEL
from cluster.api.gateway_api import kinds
from cluster.api.ingress_names import GATEWAY_MANAGER, MANAGER_LABEL
from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.client.served_kinds import ServedKinds
from cluster.clock import utc_now
from cluster.ingress.gateway.gateway_service import (
    bindings,
    claimed_ports,
    desired_services,
    differs,
    is_gateway_service,
    slice_of_node,
    stale_services,
    verified_services,
)
from cluster.ingress.gateway.references import Grants
from cluster.ingress.gateway.snapshot import Snapshot
from cluster.ingress.gateway.statuses import class_status, gateway_status, others, route_status
from cluster.ingress.gateway.translation import Translation, translate
from cluster.ingress.haproxy.configuration import Refusal
from cluster.ingress.node_endpoints import addresses_for_service, offer
from cluster.ingress.routes import Traffic
from cluster.ingress.sync_trigger import SyncTrigger
from cluster.ingress.writes import Write, write_all
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import AlreadyExists, ApiError, Conflict, NotFound
from cluster.machinery.timestamps import format_time

log = logging.getLogger(__name__)

DEBOUNCE = 0.05  # seconds to batch changes
INITIAL_SYNC_TIMEOUT = 30.0
"""Seconds to wait at startup for Gateways to sync. After that, Ingresses are served without them."""


@dataclass(frozen=True, slots=True)
class Node:
    name: str
    addresses: tuple[str, ...]
    """One address, or one per IP family."""


@dataclass(frozen=True, slots=True)
class SharedState:
    """Informers and callbacks shared with the rest of the ingress process."""

    services: Informer
    slices: Informer
    """EndpointSlices."""
    secret: Callable[[Key], Object | None]
    """Returns a Secret, or None if it is missing or not yet read. A change calls `GatewaySource.trigger_sync`."""
    secrets_known: Callable[[], bool] = lambda: True
    """Whether all requested Secrets have been read."""
    leads: Callable[[], bool] = lambda: True
    """Whether this process writes statuses."""
    changed: Callable[[], None] = field(default=lambda: None)
    """Called when `traffic` changes."""


class GatewaySource:
    def __init__(self, client: ApiClient, node: Node, shared_state: SharedState) -> None:
        self._client, self._node, self._shared = client, node, shared_state
        self._trigger = SyncTrigger(DEBOUNCE)
        self._kinds = ServedKinds(client, kinds.ALL, lambda _: self.trigger_sync())
        self._namespaces = Informer(client, resources.NAMESPACES)
        for informer in (shared_state.services, self._namespaces):
            informer.add_handler(self._on_change, lambda _, new: self._on_change(new), self._on_change)
        self._translation = Translation(Traffic(), (), ())
        self._is_known = False
        self._refused: dict[tuple[str, Key], str] = {}
        """(kind, key) of each route that HAProxy rejected -> reason."""

    def trigger_sync(self) -> None:
        """Schedule a sync. Also called when this process becomes the leader."""
        self._trigger.trigger_sync()

    def refused(self, refusals: Iterable[Refusal]) -> None:
        """Record the routes that HAProxy rejected, so that their status reports it."""
        reasons = {
            (refusal.owner.kind, Key(refusal.owner.namespace, refusal.owner.name)): refusal.why for refusal in refusals
        }
        if reasons != self._refused:
            self._refused = reasons
            self.trigger_sync()

    def _on_change(self, _: Object) -> None:
        if self._translation.gateways:
            self.trigger_sync()

    def traffic(self) -> Traffic | None:
        """Return listeners and routes without endpoints, or None until everything has synced."""
        return self._translation.traffic if self._is_known else None

    def grants(self) -> Grants:
        return Grants(self._kinds.list(kinds.REFERENCE_GRANTS))

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._kinds.run(), name="kinds of Gateway API")
            tasks.create_task(self._namespaces.run(), name="watch namespaces")
            tasks.create_task(self._time_out_initial_sync(), name="Gateway sync timeout")
            await self._shared.services.wait_synced()
            await self._namespaces.wait_synced()
            await self._kinds.wait_known()
            self.trigger_sync()
            while True:
                await self._trigger.next()
                if not self._kinds.has_synced:
                    continue  # the initial list of each kind triggers a sync
                try:
                    if self._translate():
                        await self._write()
                except ApiError as error:
                    level = logging.DEBUG if isinstance(error, (AlreadyExists, Conflict, NotFound)) else logging.WARNING
                    log.log(level, "cannot write Gateway statuses, retrying: %s", error)
                except Exception:  # must not stop Ingresses from being served
                    log.exception("cannot sync Gateways, retrying")
                else:
                    self._trigger.succeeded()
                    continue
                self._trigger.failed()

    async def _time_out_initial_sync(self) -> None:
        await asyncio.sleep(INITIAL_SYNC_TIMEOUT)
        if not self._is_known:
            log.warning(
                "Gateways have not synced after %g s; serving only Ingresses until they do", INITIAL_SYNC_TIMEOUT
            )
            self._is_known = True
            self._shared.changed()

    def _translate(self) -> bool:
        """Translate the Gateways. Return False if a required Secret has not been read yet."""
        shared_state = self._shared
        translated = translate(
            Snapshot(
                classes=list(self._kinds.list(kinds.GATEWAY_CLASSES)),
                gateways=list(self._kinds.list(kinds.GATEWAYS)),
                routes=list(self._kinds.list(*kinds.ROUTES)),
                grants=self.grants(),
                tls_policies=list(self._kinds.list(kinds.BACKEND_TLS_POLICIES)),
                service=shared_state.services.get,
                secret=shared_state.secret,
                labels=self._labels,
                bindings=bindings(self._verified()),
            )
        )
        if not shared_state.secrets_known():
            return False  # reading a Secret triggers another sync
        before, self._translation = self._translation, translated
        if translated.traffic != before.traffic or not self._is_known:
            self._is_known = True
            shared_state.changed()
        return True

    def _verified(self) -> list[Object]:
        return verified_services(self._shared.services.list(), self._kinds.list(kinds.GATEWAYS))

    def _labels(self, namespace: str) -> dict[str, str]:
        obj = self._namespaces.get(Key("", namespace)) or {}
        return dict((obj.get("metadata") or {}).get("labels") or {})

    # --- writing -------------------------------------------------------------------------------------------

    async def _write(self) -> None:
        """On the leader, attempt all writes, then raise the first ApiError."""
        if self._shared.leads():
            await write_all([*self._class(), *self._services(), *self._unverified_slices(), *self._status_writes()])

    def _class(self) -> Iterator[Write]:
        """Create the default GatewayClass if Gateway API is installed."""
        present = {gateway_class["metadata"]["name"] for gateway_class in self._kinds.list(kinds.GATEWAY_CLASSES)}
        if self._kinds.serves(kinds.GATEWAY_CLASSES) and kinds.CLASS not in present:
            wanted = {
                "apiVersion": kinds.GATEWAY_CLASSES.api_version,
                "kind": "GatewayClass",
                "metadata": {"name": kinds.CLASS},
                "spec": {"controllerName": kinds.CONTROLLER, "description": "HAProxy on the cluster's nodes"},
            }
            yield partial(self._client.create, kinds.GATEWAY_CLASSES, wanted)

    def _services(self) -> Iterator[Write]:
        services = self._shared.services
        present = self._verified()
        for wanted in desired_services(self._translation.gateways, bindings(present), claimed_ports(services.list())):
            key = key_of(wanted)
            existing = services.get(key)
            if existing is None:
                yield partial(self._client.create, resources.SERVICES, wanted)
            elif not is_gateway_service(existing):
                log.warning("cannot create Gateway Service %s: an unrelated Service has that name", key)
            elif differs(existing, wanted):
                change = {"metadata": wanted["metadata"], "spec": wanted["spec"]}
                yield partial(self._client.patch, resources.SERVICES, key.name, change, namespace=key.namespace)
        for service in stale_services(
            present, {key_of(translated.gateway) for translated in self._translation.gateways}
        ):
            key = key_of(service)  # its Gateway now has another class
            yield partial(self._client.delete, resources.SERVICES, key.name, namespace=key.namespace)

    def _unverified_slices(self) -> Iterator[Write]:
        """Delete the EndpointSlices that point at nodes for a Service that has no Gateway or no valid port."""
        verified = {key_of(service) for service in self._verified() if service["spec"]["ports"]}
        for endpoint_slice in self._shared.slices.list():
            key, labels = key_of(endpoint_slice), endpoint_slice["metadata"].get("labels") or {}
            service = Key(key.namespace, labels.get(SERVICE_LABEL) or "")
            if labels.get(MANAGER_LABEL) == GATEWAY_MANAGER and service not in verified:
                yield partial(self._client.delete, resources.ENDPOINT_SLICES, key.name, namespace=key.namespace)

    def _status_writes(self) -> Iterator[Write]:
        for obj, status in self._statuses(format_time(utc_now())):
            if status != (obj.get("status") or {}):
                changed = {**obj, "status": status}
                yield partial(self._client.update, _resource_of(obj), changed, subresource="status")

    def _statuses(self, now: str) -> Iterable[tuple[Object, Object]]:
        classes = list(self._kinds.list(kinds.GATEWAY_CLASSES))
        managed = kinds.managed_class_names(classes)
        for gateway_class in classes:
            if gateway_class["metadata"]["name"] in managed:
                yield gateway_class, class_status(gateway_class, now)
        for gateway in self._translation.gateways:
            yield gateway.gateway, gateway_status(gateway, now)
        translated = set()
        for route in self._translation.routes:
            name = (route.route["kind"], key_of(route.route))
            translated.add(name)
            yield route.route, route_status(route, now, self._refused.get(name, ""))
        for left in self._kinds.list(*kinds.ROUTES):
            parents = (left.get("status") or {}).get("parents") or []
            if (left["kind"], key_of(left)) not in translated and others(parents) != parents:
                yield left, {"parents": others(parents)}

    async def offer(self, ready: bool) -> None:
        """Register this node's HAProxy as an endpoint of every Gateway's Service. Raises ApiError."""
        wanted = (
            slice_of_node(service, self._node.name, address, ready)
            for service in self._verified()
            if service["spec"]["ports"]
            for address in addresses_for_service(service, self._node.addresses)
        )
        await write_all(partial(offer, self._client, self._shared.slices, endpoint_slice) for endpoint_slice in wanted)


def _resource_of(obj: Object) -> Resource:
    return next(kind for kind in kinds.ALL if kind.kind == obj["kind"])
