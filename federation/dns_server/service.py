"""Runs the embedded name server: an informer populates the zone, and the sockets serve it."""

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from ipaddress import IPv4Network, IPv6Network, ip_address
from pathlib import Path

from cluster.api import resources
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.dns.server import DnsServer
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import ApiError
from cluster.process.systemd import notify_ready
from federation.api.resources import DNS_RECORD_SETS
from federation.dns.key_files import TsigSecret
from federation.dns.recordsets import from_spec
from federation.dns.secondaries import Secondary
from federation.dns_server.notify import Notifier
from federation.dns_server.rate_limit import RateLimit
from federation.dns_server.responder import FederationResponder
from federation.dns_server.tsig import KeyRing
from federation.dns_server.zone import FederationZone
from federation.dns_server.zone_file import ZoneFile

log = logging.getLogger(__name__)

READY_TIMEOUT = 30.0  # seconds after which systemd is notified of readiness even if all responses are SERVFAIL
RETRY = 1.0  # seconds
Network = IPv4Network | IPv6Network


@dataclass(frozen=True, slots=True)
class DnsServerSettings:
    bind_address: str
    port: int
    zone: str
    servers: dict[str, list[str]]
    """Addresses of the zone's name servers by name. The first is this server."""
    rate_limit: int
    """UDP responses per second per network. 0 means unlimited."""
    keys: Sequence[TsigSecret] = ()
    """Keys that authorize zone transfers. The first also signs outgoing messages."""
    secondaries: Sequence[Secondary] = ()
    """Secondaries to notify of every change."""
    allow_transfer: Sequence[Network] = ()
    """
    Networks allowed to request signed transfers. The default is the secondaries, or any address if there are none.
    """
    state_dir: Path | None = None
    """Where to save the zone. If None, queries get SERVFAIL after a restart until the API server responds."""
    addresses: Sequence[tuple[str, str]] = ()
    """Further address records, each as a name and an address."""


def feed(zone: FederationZone, record_sets: Informer) -> None:
    """Keep the zone in sync with the informer. While the API server is down, the last known state is served."""

    def changed(obj: Object) -> None:
        zone.put(key_of(obj), from_spec(obj.get("spec") or {}), _version(obj))

    def gone(obj: Object) -> None:
        zone.put(key_of(obj), None, _version(obj))

    record_sets.add_handler(changed, lambda _, new: changed(new), gone)


def _version(obj: Object) -> int:
    return _number(obj["metadata"].get("resourceVersion"))


def _number(version: object) -> int:
    text = str(version or "")
    return int(text) if text.isdigit() else 0


async def serve(settings: DnsServerSettings, client: ApiClient) -> None:
    """Run until cancelled. Raises OSError when it cannot listen."""
    zone = FederationZone(settings.zone, settings.servers, addresses=settings.addresses)
    keys = KeyRing(settings.keys)
    notifier = Notifier(zone, settings.secondaries, settings.bind_address, keys.first)
    limit = RateLimit(settings.rate_limit)
    responder = FederationResponder(zone, limit, keys, _may_transfer(settings), notifier.served)
    record_sets = Informer(client, DNS_RECORD_SETS, last_backoff=RETRY)  # records are stale until it reconnects
    zone_file = ZoneFile(settings.state_dir, zone, settings.servers) if settings.state_dir else None
    if zone_file is not None:
        zone_file.load()
    async with DnsServer(responder, settings.bind_address, settings.port) as server, asyncio.TaskGroup() as tasks:
        log.info("answering on %s:%s for %s", settings.bind_address, server.port, settings.zone)
        tasks.create_task(record_sets.run())
        tasks.create_task(notifier.run())
        complete = tasks.create_task(_complete(zone, record_sets, client))
        await asyncio.wait([complete], timeout=READY_TIMEOUT)
        notify_ready()
        await complete
        if zone_file is not None:
            await zone_file.keep_current(record_sets)


def _may_transfer(settings: DnsServerSettings) -> "TransferAcl":
    own = {secondary.address for secondary in settings.secondaries}
    return TransferAcl(settings.allow_transfer, own)


@dataclass(frozen=True, slots=True)
class TransferAcl:
    """Checks whether an address may transfer the zone."""

    networks: Sequence[Network]
    addresses: set[str]

    def __call__(self, source: str) -> bool:
        if not self.networks:
            return not self.addresses or source in self.addresses
        address = ip_address(source.partition("%")[0])
        return any(address in network for network in self.networks)


async def _complete(zone: FederationZone, record_sets: Informer, client: ApiClient) -> None:
    await record_sets.wait_synced()
    zone.epoch = await _creation_time(client)
    current = {key_of(record_set): from_spec(record_set.get("spec") or {}) for record_set in record_sets.list()}
    zone.replace(current, _number(record_sets.last_version))
    feed(zone, record_sets)
    log.info("the zone is complete: %s names, serial %s", zone.names, zone.serial)


async def _creation_time(client: ApiClient) -> int:
    """
    Return the federation's creation time, which is the base of its serials.

    A recreated federation restarts at resource version 1, and its serials must still exceed those that secondaries
    have.
    """
    while True:
        try:
            namespace = await client.get(resources.NAMESPACES, "kube-system")
            return int(datetime.fromisoformat(namespace["metadata"]["creationTimestamp"]).timestamp())
        except (ApiError, ValueError) as error:
            log.warning("cannot read the federation's creation time, retrying: %s", error)
            await asyncio.sleep(RETRY)
