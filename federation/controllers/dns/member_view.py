"""
Informers for the federated Services, Ingresses and HTTPRoutes in one member, and the DNS facts derived from them.

Each member has three watches, limited to managed objects, and one for its CRDs. Gateways and HTTPRoutes are watched if
it serves them, and Nodes once their addresses are needed. federation.dns.addresses selects the addresses.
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
from federation.dns.addresses import AUTO, NODES, ServiceFacts, facts_of, wants_nodes
from federation.dns.probes.exposure import ingress_exposure, route_exposure, service_exposure
from federation.dns.probes.targets import Exposure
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
        complete: called once, after the initial sync.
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
        route = route_of(key)
        if route is not None:
            return self._route_facts(*route)
        service = self._services.get(key)
        if service is None:
            return ServiceFacts((), (), 0)
        if wants_nodes(service, source):
            self._nodes_wanted.set()
            if not self._nodes.has_synced:
                return None
        return facts_of(service, self._endpoints.by_index("service", str(key)), self._nodes.list(), source)

    def exposure(self, key: Key, source: str) -> Exposure | None:
        """Return where clients reach a Service, Ingress or HTTPRoute, or None if that is not known yet."""
        if self.facts(key, source) is None:
            return None
        if (kind_and_key := route_of(key)) is None:
            service = self._services.get(key)
            return service_exposure(service, self._nodes.list(), source) if service else Exposure({})
        self._nodes_wanted.set()
        if not self._nodes.has_synced:
            return None
        kind, key = kind_and_key
        route = self._ingresses.get(key) if kind == "Ingress" else self._gateways.get(HTTP_ROUTES, key)
        if route is None:
            return Exposure({})
        if kind == "Ingress":
            return ingress_exposure(route, self._nodes.list())
        parents = accepted_parents(route, lambda gateway: self._gateways.get(GATEWAYS, gateway))
        return route_exposure(parents, self._nodes.list())

    def _route_facts(self, kind: str, key: Key) -> ServiceFacts | None:
        if kind == "Ingress":
            ingress = self._ingresses.get(key)
            return ingress_facts(ingress, self._ready) if ingress is not None else ServiceFacts((), (), 0)
        if not self._gateways.has_synced:
            return None
        route = self._gateways.get(HTTP_ROUTES, key)
        if route is None:
            return ServiceFacts((), (), 0)
        return route_facts(route, lambda gateway: self._gateways.get(GATEWAYS, gateway), self._ready)

    def _gateway_changed(self, obj: Object | None) -> None:
        if self.synced:
            for route in self._routes() if obj is None or obj["kind"] != HTTP_ROUTES.kind else (obj,):
                self._changed(record_key(route["kind"], key_of(route)))

    def _ready(self, service: Key) -> int | None:
        service_facts = self.facts(service) if self._services.get(service) is not None else None
        return None if service_facts is None else service_facts.ready

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._services.run(), name=f"Services of {self.name}")
            tasks.create_task(self._ingresses.run(), name=f"Ingresses of {self.name}")
            tasks.create_task(self._gateways.run(), name=f"Gateways of {self.name}")
            self._endpoints = endpoints = Informer(self._client, await self._resource(), label_selector=MANAGED)
            endpoints.add_index("service", lambda obj: (str(_service_of(obj)),))
            tasks.create_task(endpoints.run(), name=f"endpoints of {self.name}")
            await self._services.wait_synced()
            await self._ingresses.wait_synced()
            await endpoints.wait_synced()
            if any(wants_nodes(service) for service in self._services.list()):
                self._nodes_wanted.set()
            if self.nodes_wanted:
                await self._start_nodes(tasks)
            self._add_handlers(endpoints)
            self.synced = True
            self._complete()
            if not self.nodes_wanted:
                await self._nodes_wanted.wait()
                await self._start_nodes(tasks)
                self._notify_node_services()
            self._nodes.add_handler(self._node_added, self._node_changed, lambda _: self._notify_node_services())
            self._follows_nodes = True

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

        def slices(obj: Object) -> None:
            self._changed(_service_of(obj))
            for route in (*self._ingresses.list(key_of(obj).namespace), *self._routes()):
                route_changed(route)

        def route_changed(obj: Object) -> None:
            self._changed(record_key(obj["kind"], key_of(obj)))

        self._services.add_handler(service, lambda _, new: service(new), service)
        endpoints.add_handler(slices, lambda _, new: slices(new), slices)
        self._ingresses.add_handler(route_changed, lambda _, new: route_changed(new), route_changed)

    def _node_added(self, _: Object) -> None:
        if self._follows_nodes:  # a new handler is first called for every existing Node
            self._notify_node_services()

    def _node_changed(self, old: Object, new: Object) -> None:
        if _address_fields(old) != _address_fields(new):  # ignore heartbeats
            self._notify_node_services()

    def _notify_node_services(self) -> None:
        for service in self._services.list():
            if wants_nodes(service, NODES):
                self._changed(key_of(service))
        for key in filter(route_of, self.keys()):
            self._changed(key)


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
        (node.get("spec") or {}).get("providerID"),
    )
