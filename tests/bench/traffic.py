"""
Benchmark on one machine how fast kube-proxy and HAProxy apply changes, and the cost of NetworkPolicies. Needs root.

Benchmarks that need nodes are in tests.bench.ways_in.
"""

import asyncio
import os
import shutil
import socket
import ssl
import statistics
import tempfile
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from cluster.ingress.haproxy.global_sections import HaproxySettings
from cluster.ingress.haproxy.manager import HaproxyManager
from cluster.ingress.merging import services_of
from cluster.ingress.routes import (
    Certificate,
    Endpoint,
    Host,
    Listener,
    Match,
    Owner,
    Protocol,
    Route,
    ServicePort,
    Share,
    Traffic,
)
from cluster.ingress.service import fallback_certificate
from cluster.kube_proxy.network_policy.rules import PolicyRules
from cluster.kube_proxy.nftables import open_nftables
from cluster.kube_proxy.proxy import ServiceProxy
from cluster.kube_proxy.rules import ProxySettings
from cluster.kube_proxy.services import NodeContext
from cluster.machinery.objects import Key, Object
from tests.bench.figures import Figures
from tests.integration.network.namespaces import Namespace, add_pod, lacking, namespaces
from tests.ports import free_port

SERVICES, MANY, PODS = 1_000, 10_000, 5
POLICIES = 60
KNOWN_PODS, NODES = 10_000, 100
INGRESSES, PATHS = 1_000, 2
STREAM, ROUNDS = 1.0, 5  # seconds per stream, and rounds with and without policies
NODE_RANGE = "10.244.1.0/24"
CLIENT, SERVER = "10.244.1.2", "10.244.1.3"


def measure(figures: Figures) -> None:
    if why := lacking():
        raise SystemExit(f"this suite {why}")
    _services(figures)
    _policies(figures)
    _changes_among_many(figures)
    asyncio.run(_ingress(figures))


# --- Services ----------------------------------------------------------------------------------------------


def _service(number: int) -> Object:
    address = f"10.96.{number // 250}.{number % 250 + 1}"
    metadata = {"name": f"s-{number}", "namespace": "bench"}
    return {"metadata": metadata, "spec": {"type": "ClusterIP", "clusterIP": address, "ports": [{"port": 80}]}}


def _slice(number: int, pods: int = PODS) -> Object:
    endpoints = [
        {"addresses": [f"10.{128 + pod}.{number // 250}.{number % 250 + 1}"], "conditions": {"ready": True}}
        for pod in range(pods)
    ]
    return {"metadata": {}, "addressType": "IPv4", "ports": [{"port": 8080}], "endpoints": endpoints}


def _services(figures: Figures) -> None:
    with namespaces("bench") as (where,):
        for number in (SERVICES, MANY):
            known = {Key("bench", f"s-{at}"): (_service(at), _slice(at)) for at in range(number)}
            proxy = ServiceProxy(
                ProxySettings("10.128.0.0/9", "10.96.0.0/16", ("192.0.2.1/32",), False),
                NodeContext("n1"),
                where.inside(open_nftables),
                service_of=lambda key, known=known: known[key][0],
                slices_of=lambda key, known=known: [known[key][1]],
                pods=tuple,
            )
            for key in known:
                proxy.touch(key)
            began = time.perf_counter()
            asyncio.run(proxy.sync())
            figures.add(f"kube-proxy: {number} Services x {PODS} Pods from nothing", time.perf_counter() - began, "s")
        changes = []
        for at in range(20):
            key = Key("bench", f"s-{at}")
            known[key] = (known[key][0], _slice(at, PODS - 1))
            proxy.touch(key)
            began = time.perf_counter()
            asyncio.run(proxy.sync())
            changes.append(time.perf_counter() - began)
        figures.add(f"kube-proxy: one change among {MANY} Services, median", 1e3 * statistics.median(changes), "ms")


# --- NetworkPolicies ---------------------------------------------------------------------------------------


def _policies(figures: Figures) -> None:
    with namespaces("node", "client", "server") as (node, client, server):
        for pod, address in ((client, CLIENT), (server, SERVER)):
            add_pod(node, pod, address, "10.244.1.1")
        node.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        nftables = node.inside(open_nftables)
        rules = PolicyRules("n1", NODE_RANGE)
        text = _policy_table(rules)
        with_policies, without = [], []
        for _ in range(ROUNDS):
            nftables.run("flush ruleset\n")
            without.append(_throughput(client, server))
            nftables.run(text)
            with_policies.append(_throughput(client, server))
        figures.add("Pod to Pod without policies", statistics.median(without) / 1e9, "GB/s")
        figures.add(f"Pod to Pod, {POLICIES} policies on the node", statistics.median(with_policies) / 1e9, "GB/s")
        share = 100 * statistics.median(with_policies) / statistics.median(without)
        figures.add(f"Pod to Pod, {POLICIES} policies against none", share, "%")


def _changes_among_many(figures: Figures) -> None:
    """Change a policy that allows a tenth of all Pods into one node so that it allows a different tenth."""
    with namespaces("many") as (node,):
        nftables = node.inside(open_nftables)
        rules = PolicyRules("n1", NODE_RANGE)
        rules.put_namespace("bench", {})
        for number in range(KNOWN_PODS):
            host, location = divmod(number, KNOWN_PODS // NODES)
            labels = {"part": str(number % 10), "on": str(host)}
            pod = {"metadata": {"name": f"pod-{number}", "namespace": "bench", "labels": labels}}
            address = f"10.244.{host + 1}.{location + 2}"
            pod |= {"spec": {"nodeName": f"n{host + 1}"}, "status": {"phase": "Running", "podIP": address}}
            rules.put_pod(Key("bench", f"pod-{number}"), pod)
        changes = []
        for part in range(1, 10):
            began = time.perf_counter()
            opening = {"from": [{"podSelector": {"matchLabels": {"part": str(part)}}}]}
            spec = {"podSelector": {"matchLabels": {"on": "0"}}, "policyTypes": ["Ingress"], "ingress": [opening]}
            rules.put_policy(Key("bench", "p"), {"metadata": {"name": "p", "namespace": "bench"}, "spec": spec})
            rules.compile()
            nftables.run(rules.table.transaction())
            rules.table.applied()
            changes.append(time.perf_counter() - began)
    figures.add(f"another policy among {KNOWN_PODS} Pods in force, worst", 1e3 * max(changes), "ms")


def _policy_table(rules: PolicyRules) -> str:
    """Return rules in which every policy selects the server, and only the last allows the client."""
    rules.put_namespace("bench", {})
    for name, address in (("client", CLIENT), ("server", SERVER)):
        pod = {"metadata": {"name": name, "namespace": "bench", "labels": {"app": name}}}
        pod |= {"spec": {"nodeName": "n1"}, "status": {"phase": "Running", "podIP": address}}
        rules.put_pod(Key("bench", name), pod)
    for number in range(POLICIES):
        peer = "client" if number == POLICIES - 1 else f"other-{number}"
        opening = {"from": [{"podSelector": {"matchLabels": {"app": peer}}}], "ports": [{"port": 9000}]}
        spec = {"podSelector": {"matchLabels": {"app": "server"}}, "policyTypes": ["Ingress"], "ingress": [opening]}
        name = f"p-{number}"
        rules.put_policy(Key("bench", name), {"metadata": {"name": name, "namespace": "bench"}, "spec": spec})
    rules.compile()
    return rules.table.transaction()


def _throughput(client: Namespace, server: Namespace) -> float:
    """Return the throughput of one stream in bytes per second."""
    listener, source = server.socket(), client.socket()
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.bind((SERVER, 9000))
    listener.listen()
    received = 0

    def take() -> None:
        nonlocal received
        connection, _ = listener.accept()
        buffer = bytearray(1 << 20)
        with connection:
            while got := connection.recv_into(buffer):
                received += got

    taking = threading.Thread(target=take)
    taking.start()
    with source:
        source.connect((SERVER, 9000))
        began, block = time.perf_counter(), bytes(1 << 20)
        while time.perf_counter() - began < STREAM:
            source.sendall(block)
    taking.join()
    listener.close()
    return received / (time.perf_counter() - began)


# --- HAProxy -----------------------------------------------------------------------------------------------


@contextmanager
def _folder() -> Iterator[Path]:
    folder = Path(tempfile.mkdtemp())
    try:
        yield folder
    finally:
        shutil.rmtree(folder)


async def _ingress(figures: Figures) -> None:
    release = Path(os.environ["HANSE_ETCD_BIN"])
    program = str(release / "haproxy")
    os.environ["LD_LIBRARY_PATH"] = str(release.parent / "lib")
    http, https = free_port(), free_port()
    with _folder() as folder:
        keeper = HaproxyManager(
            HaproxySettings(folder / "socket", ("127.0.0.1",)), folder / "files", folder / "pid", program
        )
        certificate = Certificate("bench/tls", fallback_certificate(datetime.now(UTC)))
        listeners = (
            Listener("http", http, Protocol.HTTP, "ingress"),
            Listener("https", https, Protocol.HTTPS, "ingress", certificates=(certificate,)),
        )
        await keeper.prepare(Traffic(listeners))
        configuration = str(folder / "files/haproxy.cfg")
        process = await asyncio.create_subprocess_exec(
            program, "-W", "-f", configuration, "-p", str(folder / "pid"),
            stdout=asyncio.subprocess.DEVNULL, stderr=asyncio.subprocess.DEVNULL,
        )  # fmt: skip
        try:
            await _changes(figures, keeper, Traffic(listeners, tuple(_routes())), https)
        finally:
            process.terminate()
            await process.wait()


def _routes() -> Iterable[Route]:
    for number in range(INGRESSES):
        owner, share = Owner("1", "bench", f"web-{number}"), Share(ServicePort("bench", f"web-{number}", "80"))
        for path in range(PATHS):
            yield Route("ingress", owner, Host(f"host-{number}.example.com"), Match(f"/{path}"), (share,))


async def _changes(figures: Figures, keeper: HaproxyManager, traffic: Traffic, https: int) -> None:
    endpoints = dict.fromkeys(services_of([traffic]), (Endpoint("192.0.2.1", 80),))
    traffic = replace(traffic, endpoints=endpoints)
    began = time.perf_counter()
    while True:
        if not (applied := await keeper.apply(traffic)).retry_after:
            break
        await asyncio.sleep(applied.retry_after)
    figures.add(f"HAProxy: {INGRESSES} Ingresses x {PATHS} paths from nothing", time.perf_counter() - began, "s")
    figures.add(f"HAProxy: {INGRESSES} Ingresses x {PATHS} paths, reloads", keeper.reloads, "reloads")
    changes = []
    for number in range(20):
        began = time.perf_counter()
        await keeper.set_endpoints(ServicePort("bench", f"web-{number}", "80"), (Endpoint("192.0.2.2", 80),))
        changes.append(time.perf_counter() - began)
    figures.add("HAProxy: other endpoints, median", 1e3 * statistics.median(changes), "ms")
    renewed = fallback_certificate(datetime.now(UTC))
    first, second = traffic.listeners
    shown = replace(second, certificates=(Certificate("bench/tls", renewed),))
    began = time.perf_counter()
    await keeper.apply(replace(traffic, listeners=(first, shown)))
    while True:
        if renewed.startswith((await asyncio.to_thread(ssl.get_server_certificate, ("127.0.0.1", https))).strip()):
            break
    figures.add("HAProxy: a renewed certificate is shown", 1e3 * (time.perf_counter() - began), "ms")
    figures.add("HAProxy: reloads for endpoints and certificates", keeper.reloads - 1, "reloads")
