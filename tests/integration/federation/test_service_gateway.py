"""Gateway Pods with the release's HAProxy, on loopback."""

import asyncio
import contextlib
import dataclasses
import datetime as dt
import os
import socket
import ssl
import tempfile
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.api import resources
from cluster.clock import utc_now
from cluster.dns.clusterset import ready_addresses
from cluster.machinery.objects import Key
from cluster.pki.authority import make_authority
from federation.multicluster.gateway.certificates import renewed
from federation.multicluster.gateway.settings import (
    KEY,
    Credentials,
    Link,
    Peer,
    credentials_of,
    domain_of,
    secret_data,
)
from federation.multicluster.kinds import EXPORTS, SERVICE_NAME, THROUGH_GATEWAY
from federation.multicluster.proxy import gateway, offers
from federation.multicluster.proxy.configuration import Listening
from federation.multicluster.proxy.routes import route_name
from tests.fakes.memory_api import MemoryApi, MemoryClient
from tests.integration.ingress.conftest import haproxy_program
from tests.ports import free_ports
from tests.waiting import cancel_and_wait, until, until_equal

LOOPBACK = "127.0.0.1"
WEB = Key("shop", "web")
LAST_YEAR = utc_now() - dt.timedelta(days=365)
AUTHORITY = make_authority("gateways", now=LAST_YEAR)


def issue(identity: str, authority=AUTHORITY, now=None) -> Credentials:
    return renewed(credentials_of(None), authority, identity, now or utc_now())


class Site:
    """A member with one gateway Pod."""

    def __init__(self, identity: str, folder: Path, port: int) -> None:
        folder.mkdir()
        self.client, self.credentials = MemoryClient(MemoryApi()), issue(identity)
        self.own, self.terminating = Listening(LOOPBACK, folder, port), asyncio.Event()
        self.task = asyncio.create_task(
            gateway.Gateway(self.client, EXPORTS, self.own, haproxy_program()).run(self.terminating)
        )

    async def put(self, resource, key: Key, labels=None, **fields) -> None:
        body = {"metadata": {**key._asdict(), "labels": labels or {}}, **fields}
        body |= {"addressType": "IPv4"} if resource == resources.ENDPOINT_SLICES else {}
        if self.client.api.get(resource, *key):
            await self.client.patch(resource, key.name, body, namespace=key.namespace)
        else:
            await self.client.create(resource, body)

    async def configure(self, **peers: Peer) -> None:
        await self.put(resources.SECRETS, KEY, data=secret_data(self.credentials, peers))

    async def set_endpoints(self, service: Key, *addresses: str) -> None:
        endpoints = [{"addresses": [address]} for address in addresses]
        await self.put(resources.ENDPOINT_SLICES, service, {SERVICE_NAME: service.name}, endpoints=endpoints)

    async def serve(self, service: Key, port: int, *, export: bool = True) -> None:
        await self.put(resources.SERVICES, service, spec={"clusterIP": LOOPBACK, "ports": [{"port": port}]})
        await self.set_endpoints(service, LOOPBACK)
        if export:
            await self.put(EXPORTS, service)


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(ConnectionError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
        await asyncio.sleep(0.1)
        writer.write(b"bye")


async def echoes(connection) -> bool:
    reader, writer = connection
    try:
        writer.write(b"ping\n")
        return await reader.readline() == b"ping\n"
    except OSError:
        return False


@dataclasses.dataclass
class Pair:
    """`east` exports WEB to `west`."""

    east: Site
    west: Site
    link: Link
    exits: contextlib.AsyncExitStack
    importer = Peer("b", namespaces=("shop",))

    @property
    def exporter(self) -> Peer:
        return Peer("a", (LOOPBACK,), self.east.own.port, links=(self.link,))

    async def endpoints(self) -> list[str]:
        key = self.link.endpoint_slice("east")
        endpoint_slice = await self.west.client.get(resources.ENDPOINT_SLICES, key.name, namespace=key.namespace)
        return [address for _, address in ready_addresses(endpoint_slice)]

    async def connect(self):
        connection = await asyncio.open_connection(LOOPBACK, self.link.listen)
        self.exits.callback(connection[1].close)
        return connection

    def open_to_exporter(self) -> socket.socket:
        return socket.create_connection((LOOPBACK, self.east.own.port))

    async def admits(
        self, credentials: Credentials | None, service: Key = WEB, opened: socket.socket | None = None
    ) -> bool:
        """Connect to the exporter's gateway as a peer does."""
        context = ssl.create_default_context(cadata=AUTHORITY.certificate_pem.decode())
        if credentials:
            path = self.west.own.folder / "client.pem"
            path.write_bytes(credentials.certificate + credentials.key)
            context.load_cert_chain(path)
        name = f"{route_name(service, self.link.port)}.{domain_of('a')}"
        connection = await asyncio.open_connection(
            sock=opened or self.open_to_exporter(), ssl=context, server_hostname=name
        )
        try:
            return await echoes(connection)
        finally:
            connection[1].transport.abort()


@pytest.fixture
async def pair(monkeypatch):
    for name in ("RELOAD_SECONDS", "SETTLE_SECONDS", "LINGER_SECONDS"):
        monkeypatch.setattr(gateway, name, 0.05)
    monkeypatch.setattr(offers, "POLL_SECONDS", 0.1)
    # Let the in-memory API servers store loopback endpoints.
    monkeypatch.setattr("cluster.api.validation.networking.endpoint_slices.endpoint_address", lambda *_: [])
    service_port, listen, *ports = free_ports(4)
    async with contextlib.AsyncExitStack() as exits:
        folder = Path(exits.enter_context(tempfile.TemporaryDirectory()))  # short enough for sockets
        exits.push_async_callback(asyncio.sleep, 0.2)
        await exits.enter_async_context(await asyncio.start_server(echo, LOOPBACK, service_port))
        east, west = (Site(identity, folder / identity, port) for identity, port in zip("ab", ports, strict=True))
        for site in (east, west):
            exits.push_async_callback(cancel_and_wait, site.task)
        pair = Pair(east, west, Link(*WEB, service_port, listen), exits)
        await east.serve(WEB, service_port)
        await east.configure(west=pair.importer)
        await until(east.own.offers_to("b").exists, "the exporter listens")
        await west.set_endpoints(KEY, LOOPBACK)
        stale = {"ports": [{"port": listen}], "endpoints": [{"addresses": ["127.0.0.9"]}]}
        await west.put(resources.ENDPOINT_SLICES, pair.link.endpoint_slice("east"), {THROUGH_GATEWAY: "true"}, **stale)
        await west.configure(east=pair.exporter)
        await until_equal(pair.endpoints, [LOOPBACK])
        yield pair


async def test_large_transfer_and_the_answer_after_a_half_close_arrive(pair: Pair) -> None:
    reader, writer = await pair.connect()
    data = os.urandom(1 << 24)
    writer.write(data)
    writer.write_eof()
    received = await reader.read()
    assert (len(received), hash(received)) == (len(data) + 3, hash(data + b"bye"))


async def test_only_members_reach_only_the_services_that_are_exported_to_them(pair: Pair) -> None:
    private, elsewhere, last = Key("shop", "db"), Key("bank", "web"), Key("shop", "last")
    for service in (private, elsewhere, last):
        await pair.east.serve(service, pair.link.port, export=service != private)
    await until(lambda: pair.admits(issue("b"), last), "the gateway knows all Services")
    assert not await pair.admits(issue("b"), private)
    assert not await pair.admits(issue("b"), elsewhere)
    for credentials in (
        None,
        issue("c"),
        issue("b", now=LAST_YEAR),
        issue("b", make_authority("gateways", now=LAST_YEAR)),
    ):
        assert not await pair.admits(credentials)


async def test_another_member_at_the_address_of_the_exporter_gets_no_traffic(pair: Pair) -> None:
    pair.east.credentials = issue("c")
    await pair.east.configure(west=pair.importer)
    await until_equal(pair.endpoints, [])
    assert not await echoes(await pair.connect())


async def test_new_exports_and_certificates_drop_no_connection(pair: Pair) -> None:
    held = await pair.connect()

    async def is_loaded(service: Key) -> bool:
        assert await echoes(await pair.connect())
        return await pair.admits(pair.west.credentials, service)

    for number in range(3):
        before_handshake = pair.open_to_exporter()
        pair.east.credentials, pair.west.credentials = issue("a"), issue("b")
        await pair.west.configure(east=pair.exporter)
        await pair.east.configure(west=pair.importer)
        await pair.east.serve(service := Key("shop", f"new-{number}"), pair.link.port)
        while not await is_loaded(service):
            assert await echoes(held)
        assert await pair.admits(pair.west.credentials, WEB, before_handshake)
    assert await echoes(held)


@pytest.mark.parametrize("change", ["member leaves", "export is deleted"])
async def test_lost_access_closes_open_connections(pair: Pair, change: str) -> None:
    held = await pair.connect()
    assert await echoes(held)
    await pair.east.serve(other := Key("shop", "other"), pair.link.port)
    await until(lambda: pair.admits(issue("b"), other), "the connection belongs to an old worker")
    if change == "member leaves":
        await pair.east.configure()
    else:
        await pair.east.client.delete(EXPORTS, WEB.name, namespace=WEB.namespace)
    await until_equal(lambda: echoes(held), False)
    await until_equal(pair.endpoints, [])
    assert not await echoes(await pair.connect())


async def test_endpoints_follow_the_remote_service_despite_unusable_addresses(pair: Pair) -> None:
    await pair.west.configure(east=replace(pair.exporter, hosts=()))
    await until_equal(pair.endpoints, [])
    await pair.west.configure(east=replace(pair.exporter, hosts=("127.0.0.2", "two words\nglobal", "::1", LOOPBACK)))
    await until_equal(pair.endpoints, [LOOPBACK])
    assert await echoes(await pair.connect())
    await pair.east.set_endpoints(WEB)
    await until_equal(pair.endpoints, [])


async def test_terminating_pod_finishes_its_connections(pair: Pair) -> None:
    held = await pair.connect()
    assert await echoes(held)
    pair.east.terminating.set()
    await until_equal(pair.endpoints, [])
    assert await echoes(held)
    held[1].close()
    await pair.east.task
