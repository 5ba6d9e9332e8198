"""
One Pod of the Service gateway. It depends only on the member's own API server.

The federation creates an empty EndpointSlice for each imported port. A Pod lists itself there while the port works, and
removes the Pods that are no longer ready.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine, Iterator
from functools import partial

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.controller import Controller
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.dns.clusterset import ready_addresses
from cluster.ingress.haproxy.runtime import RuntimeRefused
from cluster.machinery.objects import Key, Object, key_of
from federation.multicluster.gateway.settings import KEY, Peer, credentials_of, peers_of
from federation.multicluster.kinds import SERVICE_NAME, THROUGH_GATEWAY
from federation.multicluster.member import key_from_label, on_any_change
from federation.multicluster.proxy.configuration import Listening, render
from federation.multicluster.proxy.haproxy import Haproxy
from federation.multicluster.proxy.offers import follow_offers, serve_offers
from federation.multicluster.proxy.routes import Lingering, Route, Target, inbound_routes, outbound_routes

log = logging.getLogger(__name__)

RELOAD_SECONDS = 0.5
"""The minimum interval between reloads."""
SETTLE_SECONDS = 1.0
"""How long a new route is not offered, so that the member's other gateway Pods have it too."""
LINGER_SECONDS = 5.0
"""How long a removed route or a terminating Pod accepts connections."""


class Gateway:
    def __init__(self, client: ApiClient, exports: Resource, own: Listening, program: str) -> None:
        self._client, self._own = client, own
        self._haproxy = Haproxy(program, own.folder)
        selector = f"metadata.name={KEY.name}"
        self._secrets = Informer(client, resources.SECRETS, namespace=KEY.namespace, field_selector=selector)
        self._exports = Informer(client, exports)
        self._services = Informer(client, resources.SERVICES)
        self._slices = Informer(client, resources.ENDPOINT_SLICES)
        self._slices.add_index("service", lambda obj: [str(key_from_label(obj, SERVICE_NAME))])
        self._endpoints = Controller("gateway-endpoints", self._update_endpoints, workers=4)
        self._inbound = Lingering[Route, Target](LINGER_SECONDS)
        self._outbound = Lingering[int, Route](LINGER_SECONDS)
        self._served: dict[str, dict[str, tuple[Key, float]]] = {}
        """Peer identity -> route name -> the Service, and since when HAProxy has the route."""
        self._links: dict[Key, tuple[int, Route]] = {}
        """The port and the route that HAProxy has for each EndpointSlice."""
        self._offers: dict[str, frozenset[str]] = {}
        self._tasks: dict[tuple[str, str], asyncio.Task[None]] = {}
        self._is_outdated = True
        for informer in (self._secrets, self._exports):
            on_any_change(informer, self._mark_outdated)
        on_any_change(self._services, lambda obj: self._mark_outdated(obj) if self._exports.get(key_of(obj)) else None)
        on_any_change(self._slices, self._slice_changed)

    async def run(self, terminating: asyncio.Event) -> None:
        """Serve until `terminating` is set and the open connections have ended. Raises HaproxyExited, in a group."""
        try:
            async with asyncio.TaskGroup() as tasks:
                serving = tasks.create_task(self._serve())
                await terminating.wait()
                await asyncio.sleep(LINGER_SECONDS)
                serving.cancel()
            await self._haproxy.stop(gracefully=True)
        finally:
            await self._haproxy.stop(gracefully=False)

    async def _serve(self) -> None:
        informers = (self._secrets, self._exports, self._services, self._slices)
        async with asyncio.TaskGroup() as tasks:
            for informer in informers:
                tasks.create_task(informer.run())
            for informer in informers:
                await informer.wait_synced()
            tasks.create_task(self._endpoints.run())
            while True:
                self._haproxy.check()
                secret = self._secrets.get(KEY)
                try:
                    if secret and (self._is_outdated or self._inbound.deadlines or self._outbound.deadlines):
                        self._is_outdated = False
                        await self._configure(secret, tasks)
                    await self._haproxy.sweep()
                except (RuntimeRefused, ValueError) as error:
                    log.warning("cannot apply the configuration: %s", error)
                    self._is_outdated = True
                await asyncio.sleep(RELOAD_SECONDS)

    def _mark_outdated(self, _: Object) -> None:
        self._is_outdated = True

    def _exported(self) -> Iterator[Object]:
        for export in self._exports.list():
            if not export["metadata"].get("deletionTimestamp") and (service := self._services.get(key_of(export))):
                yield service

    async def _configure(self, secret: Object, tasks: asyncio.TaskGroup) -> None:
        by_name = peers_of(secret)
        peers, now = list(by_name.values()), monotonic()
        inbound, outbound = inbound_routes(peers, self._exported()), outbound_routes(peers)
        routes = self._inbound.update(inbound, now), self._outbound.update(outbound, now)
        is_first = not self._served
        await self._haproxy.apply(render(self._own, credentials_of(secret), peers, *routes))
        # A new Pod must not withdraw what the other Pods already offer.
        loaded = monotonic() - (SETTLE_SECONDS if is_first else 0)
        before, self._served = self._served, {peer.identity: {} for peer in peers}
        for (identity, name), target in inbound.items():
            self._served[identity][name] = before.get(identity, {}).get(name, (target.service, loaded))
        self._enqueue_links()
        self._links = {
            link.endpoint_slice(name): (link.listen, outbound[link.listen])
            for name, peer in by_name.items()
            for link in peer.links
        }
        self._enqueue_links()
        self._exchange_offers(by_name, tasks)

    def _exchange_offers(self, peers: dict[str, Peer], tasks: asyncio.TaskGroup) -> None:
        wanted: dict[tuple[str, str], Callable[[], Coroutine[object, object, None]]] = {}
        for name, peer in peers.items():
            identity = peer.identity
            wanted["serve", identity] = partial(
                serve_offers, self._own.offers_to(identity), partial(self._offered_to, identity)
            )
            if peer.links:
                report = partial(self._set_offers, identity)
                wanted["follow", identity] = partial(follow_offers, name, self._own.offers_from(identity), report)
        for key in self._tasks.keys() - wanted.keys():
            self._tasks.pop(key).cancel()
            self._offers.pop(key[1], None)
        for key in wanted.keys() - self._tasks.keys():
            self._tasks[key] = tasks.create_task(wanted[key]())

    def _offered_to(self, identity: str) -> list[str]:
        settled, served = monotonic() - SETTLE_SECONDS, self._served.get(identity, {})
        return [name for name, (service, since) in served.items() if since <= settled and any(self._ready(service))]

    def _set_offers(self, identity: str, routes: frozenset[str]) -> None:
        if routes != self._offers.get(identity):
            self._offers[identity] = routes
            self._enqueue_links()

    def _ready(self, service: Key) -> Iterator[str]:
        slices = self._slices.by_index("service", str(service))
        return (address for endpoint_slice in slices for _, address in ready_addresses(endpoint_slice))

    def _slice_changed(self, endpoint_slice: Object) -> None:
        if key_from_label(endpoint_slice, SERVICE_NAME) == KEY:
            self._enqueue_links()
        elif THROUGH_GATEWAY in (endpoint_slice["metadata"].get("labels") or {}):
            self._endpoints.enqueue(endpoint_slice)

    def _enqueue_links(self) -> None:
        for key in self._links:
            self._endpoints.queue.add(key)

    def _works(self, endpoint_slice: Object) -> bool:
        if (link := self._links.get(key_of(endpoint_slice))) is None:
            return False
        listen, route = link
        ports = [port.get("port") for port in endpoint_slice.get("ports") or ()]
        return ports == [listen] and route.name in self._offers.get(route.identity, ())

    async def _update_endpoints(self, key: Key) -> None:
        endpoint_slice = self._slices.get(key)
        if endpoint_slice is None:
            return
        present, own = {address for _, address in ready_addresses(endpoint_slice)}, {self._own.address}
        wanted = (present | own if self._works(endpoint_slice) else present - own) & set(self._ready(KEY))
        if wanted != present:
            patch = {
                "metadata": {"resourceVersion": endpoint_slice["metadata"]["resourceVersion"]},
                "endpoints": [{"addresses": [address], "conditions": {"ready": True}} for address in sorted(wanted)],
            }
            await self._client.patch(resources.ENDPOINT_SLICES, key.name, patch, namespace=key.namespace)
