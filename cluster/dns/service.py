"""
The cluster DNS service: informers fill the zone and the server responds from it.

At the start, queries wait in the sockets until the informers have synced, but at most STARTUP_WAIT. After that,
external names resolve, and cluster names get SERVFAIL until the informers have synced.
"""

import asyncio
import contextlib
import logging
from dataclasses import dataclass
from functools import partial
from ipaddress import ip_address
from pathlib import Path

from cluster.api import resources
from cluster.api.endpoint_slices import service_of
from cluster.api.projections import SLICE_NAMES
from cluster.client.health_server import HealthServer, serving
from cluster.client.informer import Informer
from cluster.client.metrics import CountedElsewhere, Gauge
from cluster.client.rest import ApiClient
from cluster.dns.access import Access
from cluster.dns.federations import NameSettings
from cluster.dns.forwarding import read_resolvers
from cluster.dns.imports import Imports
from cluster.dns.listening import InterfaceError, ensure_address
from cluster.dns.live_settings import LiveSettings
from cluster.dns.records import service_records
from cluster.dns.responder import Responder
from cluster.dns.routes import Routes
from cluster.dns.server import DnsServer
from cluster.dns.view_servers import ViewServers
from cluster.dns.views import View
from cluster.dns.zone import Zone
from cluster.machinery.objects import Key, Object, key_of
from cluster.process.host_items import HostItem
from cluster.process.netlink import network_changes
from cluster.process.systemd import notify, notify_ready

log = logging.getLogger(__name__)

# systemd stops a unit that is not ready within 90 s. Forwarding must work even if the apiserver is unreachable.
READY_TIMEOUT = 30.0  # seconds
STARTUP_WAIT = 5.0  # seconds, as in CoreDNS
RESOLV_CONF_INTERVAL = 2.0  # seconds between reads

FAST_ANSWERS = CountedElsewhere("cluster_dns_spliced_answers_total", "Responses served from precompiled bytes.")
SERVICES = Gauge("cluster_dns_services", "Services whose records are served.")


@dataclass(frozen=True, slots=True)
class DnsSettings:
    bind_address: str
    port: int
    cluster_domain: str
    service_cidr: str
    cluster_cidr: str
    """Like `service_cidr`: one CIDR, or one per IP family separated by a comma."""
    interface: str
    """Created with the bind address if missing. If empty, the address must already be assigned."""
    forward: Path
    """Path of a resolv.conf file."""
    healthz: tuple[str, int]
    metrics: tuple[str, int]
    ttl: int
    """Seconds."""
    names: NameSettings
    """Settings from the flags. The ConfigMap kube-system/kube-dns adds to them."""


class ZoneFeeder:
    """Keeps the zone in sync with the informers."""

    def __init__(self, zone: Zone, services: Informer, slices: Informer) -> None:
        self._zone = zone
        self._services = services
        self._slices = slices
        slices.add_index("by-service", lambda obj: [str(service_of(obj))])
        services.add_handler(self._on_change, lambda _, new: self._on_change(new), self._on_delete)
        slices.add_handler(self._slice_changed, self._slice_updated, self._slice_changed)

    def _on_change(self, service: Object) -> None:
        self._refresh(key_of(service))

    def _on_delete(self, service: Object) -> None:
        self._zone.put(key_of(service), None)
        self._zone.set_ready(key_of(service), False)
        self._on_change(service)  # the informer may already have its successor

    def _slice_changed(self, endpoint_slice: Object) -> None:
        self._refresh(service_of(endpoint_slice))

    def _slice_updated(self, old: Object, new: Object) -> None:
        if service_of(old) != service_of(new):
            self._refresh(service_of(old))
        self._refresh(service_of(new))

    def _refresh(self, key: Key) -> None:
        service = self._services.get(key)
        if service is None:  # a slice can name anything, even what is not a DNS label
            return
        slices = self._slices.by_index("by-service", str(key))
        # Set readiness first, so that the new name resolves correctly as soon as it exists.
        self._zone.set_ready(key, _is_external(service) or any(map(has_ready, slices)))
        self._zone.put(key, service_records(service, slices, self._zone.domain))


def _is_external(service: Object) -> bool:
    return (service.get("spec") or {}).get("type") == "ExternalName"


def has_ready(endpoint_slice: Object) -> bool:
    """Return whether the slice has a ready endpoint. Unknown readiness counts as ready."""
    return any(
        (endpoint.get("conditions") or {}).get("ready") is not False
        for endpoint in endpoint_slice.get("endpoints") or ()
    )


async def serve_dns(settings: DnsSettings, client: ApiClient) -> None:
    """Run until cancelled. Raises InterfaceError or OSError when it cannot listen."""
    if settings.interface:
        ensure_address(settings.interface, settings.bind_address)
    zone = Zone(
        settings.cluster_domain,
        ip_address(settings.bind_address).packed,
        [*settings.service_cidr.split(","), *settings.cluster_cidr.split(",")],
        settings.ttl,
    )
    resolvers = read_resolvers(settings.forward, settings.bind_address)
    if not resolvers:
        log.warning("%s lists no name server, so names outside the cluster cannot be resolved", settings.forward)
    routes = Routes(resolvers, settings.bind_address)
    access = Access(settings.cluster_cidr.split(","))
    responder = Responder(zone, routes, access)
    server = DnsServer(responder, settings.bind_address, settings.port)
    server.bind(lasting=True)
    live = LiveSettings(client, zone, routes, settings.names)
    services = Informer(client, resources.SERVICES, share=True)
    slices = Informer(client, resources.ENDPOINT_SLICES, projection=SLICE_NAMES, share=True)
    ZoneFeeder(zone, services, slices)
    imports = Imports(client, zone, slices)
    views = ViewServers(
        services,
        settings.interface,
        lambda address, namespaces: DnsServer(Responder(View(zone, namespaces), routes, access), address, server.port),
    )
    FAST_ANSWERS.set_function(lambda: float(responder.fast_answers))
    SERVICES.set_function(lambda: float(zone.owners))

    async def allow_all(_: object) -> bool:
        return True  # the bind address restricts access to loopback or the pod network

    # Readiness requires a synced zone; liveness does not.
    health = HealthServer({"synced": lambda: zone.synced})
    metrics = HealthServer({"synced": lambda: zone.synced}, allow=allow_all)
    try:
        async with (
            serving(health, host=settings.healthz[0], port=settings.healthz[1], context=None),
            serving(metrics, host=settings.metrics[0], port=settings.metrics[1], context=None),
            asyncio.TaskGroup() as tasks,
        ):
            tasks.create_task(services.run())
            tasks.create_task(slices.run())
            tasks.create_task(live.run())
            tasks.create_task(imports.run())
            if settings.interface:
                tasks.create_task(_keep_address(settings))
                tasks.create_task(views.run())
            tasks.create_task(_follow_resolv_conf(routes, settings))
            tasks.create_task(_announce(zone, services, slices))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(STARTUP_WAIT):
                    for source in (services, slices, live, imports):
                        await source.wait_synced()
            async with server:
                log.info("listening on %s:%s for %s", settings.bind_address, server.port, settings.cluster_domain)
                await asyncio.Event().wait()
    finally:
        await routes.close()


async def _keep_address(settings: DnsSettings) -> None:
    reconcile = partial(asyncio.to_thread, ensure_address, settings.interface, settings.bind_address)
    with network_changes() as changed:
        await HostItem("the address of cluster DNS", reconcile, InterfaceError).keep(changed)


async def _follow_resolv_conf(routes: Routes, settings: DnsSettings) -> None:
    """Keep the previous servers while the file has none, as it does while another program rewrites it."""
    while True:
        await asyncio.sleep(RESOLV_CONF_INTERVAL)
        with contextlib.suppress(OSError):
            if resolvers := read_resolvers(settings.forward, settings.bind_address):
                routes.set_default(resolvers)


async def _announce(zone: Zone, services: Informer, slices: Informer) -> None:
    """Send READY=1 to systemd when the zone has synced, or after READY_TIMEOUT at the latest."""

    async def complete() -> None:
        await services.wait_synced()
        await slices.wait_synced()
        zone.synced = True
        zone.clear_compiled()

    try:
        async with asyncio.timeout(READY_TIMEOUT):
            await complete()
    except TimeoutError:
        notify("STATUS=waiting for the apiserver: only external names can be resolved")
        notify_ready()
        await complete()
    notify_ready()
    log.info("zone synced: %s Services", zone.owners)
