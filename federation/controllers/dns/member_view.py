"""
Informers for the federated Services, Ingresses and HTTPRoutes in one member, and the DNS facts derived from them.

Each member has three watches, limited to managed objects, and one for its CRDs. Gateways and HTTPRoutes are watched if
it serves them, and Nodes once their addresses are needed. All Services and endpoints are watched once a route has a
host in the zone, because its requests also pass those that are not federated. The names of all Secrets are watched once
such a host has a TLS Secret.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable

from cluster.api import resources
from cluster.api.gateway_api.kinds import GATEWAYS, HTTP_ROUTES
from cluster.api.resources import Resource
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.client.served_kinds import ServedKinds
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.net.node_addresses import node_ips
from federation.dns.addresses import (
    AUTO,
    NODES,
    ServiceFacts,
    external_addresses,
    facts_of,
    needs_nodes,
    without_cordoned,
)
from federation.dns.faults import ENTRY, Endpoint, Fault, endpoints_in
from federation.dns.probes.exposure import ingress_exposure, route_exposure, service_exposure
from federation.dns.probes.targets import Exposure
from federation.dns.request_paths import Host, MemberObjects, host_facts, tls_secrets
from federation.dns.routes import accepted_parents, ingress_facts, record_key, route_facts, route_of

log = logging.getLogger(__name__)

_LABEL = "federation.hanse.io/managed"
MANAGED = f"{_LABEL}=true"
RETRY = 2.0  # seconds between attempts to discover the member's endpoints API
INGRESSES = resources.named("ingresses.networking.k8s.io")
_SERVICE_NAME = "kubernetes.io/service-name"


class MemberView:
    """
    The DNS-relevant state of one member.

    Args:
        changed: called for each Service whose facts may have changed.
        complete: called after the initial sync, and after that of each watch that starts later.
        nodes: whether to watch Nodes from the start.
    """

    def __init__(
        self,
        name: str,
        client: ApiClient,
        changed: Callable[[Key], None],
        complete: Callable[[], None],
        *,
        nodes: bool = False,
    ) -> None:
        self.name = name
        self.synced = False
        self._client = client
        self._changed = changed
        self._complete = complete
        self._services = Informer(client, resources.SERVICES, label_selector=MANAGED)
        self._ingresses = Informer(client, INGRESSES, label_selector=MANAGED)
        self._gateways = ServedKinds(client, (GATEWAYS, HTTP_ROUTES), self._gateway_changed, statuses=True)
        self._nodes = Informer(client, resources.NODES)
        self._nodes_wanted = asyncio.Event()
        self._follows_nodes = False
        if nodes:
            self._nodes_wanted.set()
        self._endpoints: Informer | None = None
        self._all_services = Informer(client, resources.SERVICES)
        self._all_services.add_index("address", external_addresses)
        self._all_endpoints: Informer | None = None
        """Set when it and `_all_services` have synced."""
        self._hosts_wanted = asyncio.Event()
        self._secrets = Informer(client, resources.SECRETS, metadata_only=True, keep=_only_identity)
        self._secrets_wanted = asyncio.Event()
        self._followed: set[Key] = set()
        """The Services that routes of other namespaces depend on."""

    @property
    def nodes_wanted(self) -> bool:
        return self._nodes_wanted.is_set()

    def keys(self) -> list[Key]:
        routes = [record_key(obj["kind"], key_of(obj)) for obj in (*self._ingresses.list(), *self._routes())]
        return [*(key_of(service) for service in self._services.list()), *routes]

    def _routes(self) -> Iterable[Object]:
        return (obj for obj in self._gateways.list(HTTP_ROUTES) if (obj["metadata"].get("labels") or {}).get(_LABEL))

    def facts(self, key: Key, source: str = AUTO) -> ServiceFacts | None:
        """Return the facts for a Service, Ingress or HTTPRoute, or None if they are not known yet."""
        if not self.synced or self._endpoints is None:
            return None
        if (kind_and_key := route_of(key)) is not None:
            if kind_and_key[0] != "Ingress" and not self._gateways.has_synced:
                return None
            route = self._route(*kind_and_key)
            return ServiceFacts((), (), 0) if route is None else self._route_facts(route)
        service = self._services.get(key)
        if service is None:
            return ServiceFacts((), (), 0, faults=(Fault(ENTRY, "the Service is not in the cluster", is_absent=True),))
        if (nodes := self._known_nodes() if needs_nodes(service, source) else []) is None:
            return None
        return without_cordoned(facts_of(service, self._endpoints.by_index("service", str(key)), nodes, source), nodes)

    def _known_nodes(self) -> list[Object] | None:
        """Return the Nodes, or None until their watch has synced. The first call starts it."""
        self._nodes_wanted.set()
        return self._nodes.list() if self._nodes.has_synced else None

    def host_facts(self, host: Host) -> ServiceFacts | None:
        """Return the facts for a host of Ingresses and HTTPRoutes, or None if they are not known yet."""
        self._hosts_wanted.set()
        copies = (self._route(route["kind"], key_of(route)) for route in host.routes)
        if tls_secrets(host.name, filter(None, copies)) and not self._secrets.has_synced:
            self._secrets_wanted.set()
            return None
        all_endpoints, namespace = self._all_endpoints, key_of(host.routes[0]).namespace
        needs_gateways = any(route["kind"] != "Ingress" for route in host.routes)
        if all_endpoints is None or (needs_gateways and not self._gateways.has_synced):
            return None

        def followed(service: Key) -> Key:
            if service.namespace != namespace:
                self._followed.add(service)
            return service

        def endpoints(service: Key) -> list[Endpoint]:
            return list(endpoints_in(all_endpoints.by_index("service", str(followed(service)))))

        objects = MemberObjects(
            copy_of=lambda template: self._route(template["kind"], key_of(template)),
            route_facts=self._route_facts,
            gateway=self._gateway,
            service=lambda service: self._all_services.get(followed(service)),
            endpoints=endpoints,
            services_at=lambda address: self._all_services.by_index("address", address),
            has_secret=lambda secret: self._secrets.get(secret) is not None,
        )
        facts = host_facts(host, objects)
        nodes = self._known_nodes() if len(facts.addresses) > 1 else []
        return None if nodes is None else without_cordoned(facts, nodes)

    def exposure(self, key: Key, source: str) -> Exposure | None:
        """Return where clients reach a Service, Ingress or HTTPRoute, or None if that is not known yet."""
        if self.facts(key, source) is None:
            return None
        if (kind_and_key := route_of(key)) is None:
            service = self._services.get(key)
            return service_exposure(service, self._nodes.list(), source) if service else Exposure({})
        if (nodes := self._known_nodes()) is None:
            return None
        route = self._route(*kind_and_key)
        if route is None:
            return Exposure({})
        if route["kind"] == "Ingress":
            return ingress_exposure(route, nodes)
        return route_exposure(accepted_parents(route, self._gateway), nodes)

    def _route(self, kind: str, key: Key) -> Object | None:
        return self._ingresses.get(key) if kind == "Ingress" else self._gateways.get(HTTP_ROUTES, key)

    def _gateway(self, key: Key) -> Object | None:
        return self._gateways.get(GATEWAYS, key)

    def _route_facts(self, route: Object) -> ServiceFacts:
        if route["kind"] == "Ingress":
            return ingress_facts(route, self._ready)
        return route_facts(route, self._gateway, self._ready)

    def _gateway_changed(self, obj: Object | None) -> None:
        if self.synced and obj is None:
            self._complete()
        elif self.synced and obj is not None:
            for route in (obj,) if obj["kind"] == HTTP_ROUTES.kind else self._routes():
                self._changed(record_key(route["kind"], key_of(route)))

    def _ready(self, key: Key) -> int | None:
        service = self._services.get(key)
        if service is None or self._endpoints is None or service["spec"].get("type") == "ExternalName":
            return None
        return sum(endpoint.is_ready for endpoint in endpoints_in(self._endpoints.by_index("service", str(key))))

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._services.run(), name=f"Services of {self.name}")
            tasks.create_task(self._ingresses.run(), name=f"Ingresses of {self.name}")
            tasks.create_task(self._gateways.run(), name=f"Gateways of {self.name}")
            self._endpoints = endpoints = _by_service(self._client, await self._resource(), MANAGED)
            tasks.create_task(endpoints.run(), name=f"endpoints of {self.name}")
            await self._services.wait_synced()
            await self._ingresses.wait_synced()
            await endpoints.wait_synced()
            if any(needs_nodes(service) for service in self._services.list()):
                self._nodes_wanted.set()
            if self.nodes_wanted:
                await self._start_nodes(tasks)
            self._add_handlers(endpoints)
            self.synced = True
            self._complete()
            tasks.create_task(self._follow_hosts(tasks, endpoints.resource), name=f"hosts of {self.name}")
            tasks.create_task(self._follow_secrets(tasks), name=f"certificates of {self.name}")
            if not self.nodes_wanted:
                await self._nodes_wanted.wait()
                await self._start_nodes(tasks)
                self._notify_node_services()
            self._nodes.add_handler(self._node_added, self._node_changed, lambda _: self._notify_node_services())
            self._follows_nodes = True

    async def _follow_hosts(self, tasks: asyncio.TaskGroup, resource: Resource) -> None:
        await self._hosts_wanted.wait()
        services, endpoints = self._all_services, _by_service(self._client, resource)
        tasks.create_task(services.run(), name=f"all Services of {self.name}")
        tasks.create_task(endpoints.run(), name=f"all endpoints of {self.name}")
        await services.wait_synced()
        await endpoints.wait_synced()

        def service(obj: Object) -> None:
            self._backend_changed(key_of(obj), may_be_proxy=bool(external_addresses(obj)))

        def service_updated(old: Object, new: Object) -> None:
            if (old.get("spec"), old.get("status")) != (new.get("spec"), new.get("status")):
                service(new if external_addresses(new) else old)

        def slices(obj: Object) -> None:
            self._backend_changed(_service_of(obj))

        services.add_handler(service, service_updated, service)
        endpoints.add_handler(slices, _if_readiness_differs(slices), slices)
        self._all_endpoints = endpoints
        self._complete()

    async def _follow_secrets(self, tasks: asyncio.TaskGroup) -> None:
        def added_or_deleted(secret: Object) -> None:
            if self._secrets.has_synced:
                self._notify_routes(key_of(secret).namespace)

        await self._secrets_wanted.wait()
        self._secrets.add_handler(added_or_deleted, None, added_or_deleted)
        tasks.create_task(self._secrets.run(), name=f"Secrets of {self.name}")
        await self._secrets.wait_synced()
        self._complete()

    def _backend_changed(self, service: Key, *, may_be_proxy: bool = False) -> None:
        if self._all_endpoints is None:  # a new handler is first called for every existing object
            return
        if may_be_proxy or service in self._followed:
            self._followed.clear()  # the routes are read again
            self._notify_routes()
        else:
            self._notify_routes(service.namespace)

    def _notify_routes(self, namespace: str = "") -> None:
        routes = (route for route in self._routes() if namespace in ("", key_of(route).namespace))
        for route in (*self._ingresses.list(namespace), *routes):
            self._changed(record_key(route["kind"], key_of(route)))

    async def _start_nodes(self, tasks: asyncio.TaskGroup) -> None:
        tasks.create_task(self._nodes.run(), name=f"Nodes of {self.name}")
        await self._nodes.wait_synced()

    async def _resource(self) -> Resource:
        """Return EndpointSlices, or Endpoints if the member does not serve them."""
        while True:
            try:
                await self._client.request("GET", resources.ENDPOINT_SLICES.root)
            except NotFound:
                log.info("cluster %s has no EndpointSlices; watching Endpoints instead", self.name)
                return resources.ENDPOINTS
            except ApiError as error:
                log.info("cannot discover the endpoints API of cluster %s: %s", self.name, error)
                await asyncio.sleep(RETRY)
            else:
                return resources.ENDPOINT_SLICES

    def _add_handlers(self, endpoints: Informer) -> None:
        def service(obj: Object) -> None:
            self._changed(key_of(obj))
            self._backend_changed(key_of(obj))

        def slices(obj: Object) -> None:
            self._changed(_service_of(obj))

        def backend(obj: Object) -> None:
            self._backend_changed(_service_of(obj))

        def route_changed(obj: Object) -> None:
            self._changed(record_key(obj["kind"], key_of(obj)))

        self._services.add_handler(service, lambda _, new: service(new), service)
        endpoints.add_handler(slices, lambda _, new: slices(new), slices)
        endpoints.add_handler(backend, _if_readiness_differs(backend), backend)
        self._ingresses.add_handler(route_changed, lambda _, new: route_changed(new), route_changed)

    def _node_added(self, _: Object) -> None:
        if self._follows_nodes:  # a new handler is first called for every existing Node
            self._notify_node_services()

    def _node_changed(self, old: Object, new: Object) -> None:
        if _address_fields(old) != _address_fields(new):  # ignore heartbeats
            self._notify_node_services()

    def _notify_node_services(self) -> None:
        for service in self._services.list():
            if needs_nodes(service, NODES):
                self._changed(key_of(service))
        self._notify_routes()


def _by_service(client: ApiClient, resource: Resource, selector: str = "") -> Informer:
    informer = Informer(client, resource, label_selector=selector)
    informer.add_index("service", lambda obj: (str(_service_of(obj)),))
    return informer


def _only_identity(obj: Object) -> Object:
    """The annotations of a Secret can contain its data."""
    return {
        "metadata": {field: obj["metadata"].get(field) for field in ("namespace", "name", "uid", "resourceVersion")}
    }


def _if_readiness_differs(call: Callable[[Object], None]) -> Callable[[Object, Object], None]:
    """Return an update handler that ignores the number of endpoints, which changes often and decides nothing."""

    def readiness(obj: Object) -> object:
        return {endpoint._replace(address="", node="") for endpoint in endpoints_in([obj])}

    return lambda old, new: call(new) if readiness(old) != readiness(new) else None


def _service_of(obj: Object) -> Key:
    """Return the Service of an EndpointSlice (by label) or of Endpoints (by name)."""
    key = key_of(obj)
    return Key(key.namespace, (obj["metadata"].get("labels") or {}).get(_SERVICE_NAME) or key.name)


def _address_fields(node: Object) -> object:
    """Return the Node fields that the facts depend on."""
    status, metadata = node.get("status") or {}, node["metadata"]
    ready = [
        condition.get("status") for condition in status.get("conditions") or () if condition.get("type") == "Ready"
    ]
    return (
        ready,
        status.get("addresses"),
        node_ips(node),
        metadata.get("labels"),
        metadata.get("deletionTimestamp"),
        [(node.get("spec") or {}).get(field) for field in ("providerID", "unschedulable")],
    )
