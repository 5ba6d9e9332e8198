"""Benchmark the federation's name server with 10,000 names, and signed updates to a real BIND."""

import asyncio
import multiprocessing
import pathlib
import random
import socket
import tempfile
import time
from multiprocessing.connection import Connection

import uvloop

from cluster.dns.names import encode_name
from cluster.dns.server import DnsServer
from cluster.dns.wire import Type, build_query
from cluster.machinery.objects import Key
from federation.dns.key_files import TsigSecret
from federation.dns.plan import Change
from federation.dns.providers.followers import Server
from federation.dns.providers.rfc2136 import Rfc2136Provider, Rfc2136Settings
from federation.dns.recordsets import RecordSet, Target
from federation.dns_server.rate_limit import RateLimit
from federation.dns_server.responder import FederationResponder
from federation.dns_server.zone import FederationZone
from tests.bench.figures import Figures, process_cpu_seconds
from tests.integration.federation.name_servers import SECRET, ZONE, missing, name_server

NAMES = 10_000
QUERIES = 150_000
WINDOW = 32
UPDATES = 500


def measure(figures: Figures) -> None:
    _queries(figures)
    if missing("bind"):
        return
    with tempfile.TemporaryDirectory() as where:
        asyncio.run(_updates(figures, pathlib.Path(where)))


def _record(name: str, address: str) -> RecordSet:
    return RecordSet(name, "A", 5, (Target(address),))


def _filled() -> FederationZone:
    zone = FederationZone(ZONE, {f"ns1.{ZONE}": ["127.0.0.1"]})
    zone.synced = True
    for index in range(NAMES):
        zone.put(Key("shop", f"s{index}"), [_record(f"s{index}.shop.fed.svc.{ZONE}", "192.0.2.1")])
    return zone


def _serve(reported: Connection) -> None:
    async def serve() -> None:
        zone = _filled()
        async with DnsServer(FederationResponder(zone, RateLimit(0)), "127.0.0.1", 0) as server:
            reported.send(server.port)
            loop = asyncio.get_running_loop()
            while (address := await loop.run_in_executor(None, reported.recv)) is not None:
                zone.put(Key("shop", "s0"), [_record(f"s0.shop.fed.svc.{ZONE}", address)])

    uvloop.run(serve())


def _queries(figures: Figures) -> None:
    context = multiprocessing.get_context("spawn")
    parent, child = context.Pipe()
    server = context.Process(target=_serve, args=(child,))
    server.start()
    port = parent.recv()
    names = [encode_name(f"s{index}.shop.fed.svc.{ZONE}") for index in range(NAMES)]
    packets = [build_query(index & 0xFFFF, name, Type.A) for index, name in enumerate(names)]
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.connect(("127.0.0.1", port))
        client.settimeout(2)
        _send_queries(client, packets)  # warm-up: responses are precompiled from here on
        random.Random(1).shuffle(packets)
        started, before = time.perf_counter(), process_cpu_seconds(server.pid or 0)
        took = [duration for _ in range(QUERIES // NAMES) for duration in _send_queries(client, packets)]
        used = process_cpu_seconds(server.pid or 0) - before
        figures.add("federation_dns_answers_per_cpu_second", QUERIES / max(used, 0.01), "1/s")
        figures.add("federation_dns_answers_per_second", QUERIES / (time.perf_counter() - started), "1/s")
        figures.add("federation_dns_answer_p99", sorted(took)[int(len(took) * 0.99)] * 1000, "ms")
        figures.add("federation_dns_change_visible_p99", _visible(client, parent, names[0]), "ms")
    parent.send(None)
    server.join()


def _send_queries(client: socket.socket, packets: list[bytes]) -> list[float]:
    """Send the packets WINDOW at a time. Return each response's latency from the start of its window."""
    took = []
    for start in range(0, len(packets), WINDOW):
        batch = packets[start : start + WINDOW]
        began = time.perf_counter()
        for packet in batch:
            client.send(packet)
        for _ in batch:
            client.recv(512)
            took.append(time.perf_counter() - began)
    return took


def _visible(client: socket.socket, server: Connection, name: bytes) -> float:
    """Return the p99 delay in milliseconds from an informer change to the first response that reflects it."""
    took = []
    query = build_query(1, name, Type.A)
    for turn in range(100):
        address = f"198.51.100.{turn}"
        started = time.perf_counter()
        server.send(address)
        while True:
            client.send(query)
            if socket.inet_aton(address) in client.recv(512):
                break
        took.append(time.perf_counter() - started)
    return sorted(took)[98] * 1000


async def _updates(figures: Figures, where: pathlib.Path) -> None:
    async with name_server("bind", where) as port:
        key = TsigSecret("fed-a", "hmac-sha256", SECRET)
        settings = Rfc2136Settings((Server("127.0.0.1", port),), ZONE, lambda: key, "a", 1)
        provider = Rfc2136Provider(settings)
        names = [f"n{index}.{ZONE}" for index in range(UPDATES)]
        changes = [Change(name, {"A": _record(name, "192.0.2.1")}, "shop/web") for name in names]
        started = time.perf_counter()
        refused = await provider.apply(changes)
        took = time.perf_counter() - started
        figures.add("federation_dns_signed_updates_per_second", (UPDATES - len(refused)) / took, "1/s")
