"""
Benchmark the ingress on real nodes, with new and keep-alive connections.

Requests run during reloads and rollouts, and while endpoints, certificates and 1,000 Ingresses change.
"""

import asyncio
import contextlib
import datetime as dt
import itertools
import socket
import ssl
import statistics
import time
from base64 import b64encode
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable

import aiohttp

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from tests.bench.failover import internal_address, own_address
from tests.bench.figures import Figures
from tests.bench.local_cluster import LocalCluster
from tests.http_load import load
from tests.waiting import until

INGRESSES = resources.named("ingresses.networking.k8s.io")
DEPLOYMENTS = resources.named("deployments.apps")
NAMESPACE, HOST, OWN = "default", "web.example.com", "own.example.com"
RELOADS, ROLLOUTS, CHANGES = 30, 10, 20
MANY, PATHS = 1_000, 2
TIMEOUT = 120.0  # seconds
PAGE = """
mkdir /tmp/www; echo page > /tmp/www/index.html
busybox httpd -f -p 80 -h /tmp/www & trap "kill $!" TERM; wait; sleep 0.5
"""
"""A server that closes its port immediately on SIGTERM and finishes the responses in progress."""
WEB = {"name": "web", "image": "hanse.local/web:1", "command": ["/bin/catatonit", "--", "/bin/sh", "-c", PAGE]}
"""Serves a static file, because the image's default page is a script that is 100 times slower."""
COUNTED = "hanse_ingress_reloads_total "
METRICS = (
    """python3 -c 'from urllib.request import *; print(urlopen("http://127.0.0.1:10254/metrics").read().decode())'"""
)
ANNOTATION = "nginx.ingress.kubernetes.io/proxy-read-timeout"
"""Changing this annotation forces a reload."""
Fetch = Callable[..., Awaitable[str]]
Reloads = Callable[[], Awaitable[int]]


async def measure(figures: Figures, cluster: LocalCluster, api: ApiClient, node: Object) -> None:
    """Run the ingress benchmarks. `node` must stay up throughout, and a pool must have a free address."""
    location = internal_address(node)
    pods = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [WEB]}}
    spec = {"replicas": 4, "selector": {"matchLabels": {"app": "web"}}, "template": pods}
    await api.create(DEPLOYMENTS, {"metadata": {"name": "web", "namespace": NAMESPACE}, "spec": spec})
    metadata = {"name": "web", "namespace": NAMESPACE}
    await api.create(
        resources.SERVICES, {"metadata": metadata, "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}}
    )
    await api.create(INGRESSES, _ingress("web", HOST, tls="web-tls"))
    await api.create(resources.SECRETS, _certificate())
    address = await _address(api)

    async def reloads() -> int:
        """Return the number of HAProxy reloads on the node."""
        reported = await asyncio.to_thread(cluster.shell, location, METRICS)
        return next((int(float(line.split()[1])) for line in reported.splitlines() if line.startswith(COUNTED)), 0)

    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)) as session:

        async def says(host: str, where: str = address, path: str = "/") -> str:
            """Send a request over a new connection."""
            try:
                async with session.get(f"http://{where}{path}", headers={"Host": host}) as response:
                    return f"{response.status} {(await response.text()).strip()[:20]}"
            except aiohttp.ClientError as error:
                return type(error).__name__

        await until(lambda: _begins(says(HOST), "200"), timeout=120, interval=0.02)
        async with _own_service(api, says, location):
            async with load(f"http://{address}/", host=OWN, every=0.5) as results, _reloading(api, "own"):
                first = await reloads()
                await until(lambda: _reaches(reloads(), first + RELOADS), timeout=10 * RELOADS, interval=1)
                done = await reloads() - first
            _report(figures, f"{done} reloads", results)
        async with load(f"http://{address}/", host=HOST, every=0.5) as results:
            await _roll(cluster)
        _report(figures, f"{ROLLOUTS} rollouts", results)
        async with load(f"http://{address}/", host=HOST, every=0.5) as results, _reloading(api, "web"):
            first = await reloads()
            await _roll(cluster)
            done = await reloads() - first
        _report(figures, f"{ROLLOUTS} rollouts with {done} reloads in them", results)

        await _endpoints(figures, api, says, location, reloads)
        first = await reloads()
        await _certificates(figures, api, address)
        figures.add("ingress: renewed certificates, reloads", await reloads() - first, "reloads")
        await _many(figures, cluster, api, says, location, reloads)


async def _roll(cluster: LocalCluster) -> None:
    for _ in range(ROLLOUTS):
        for what in ("restart", "status"):
            await asyncio.to_thread(cluster.kubectl, "rollout", what, "deployment/web")


@contextlib.asynccontextmanager
async def _reloading(api: ApiClient, ingress: str) -> AsyncIterator[None]:
    """Reload HAProxy as often as it allows until the block exits."""

    async def change() -> None:
        for seconds in itertools.count(100):
            metadata = {"annotations": {ANNOTATION: str(seconds)}}
            await api.patch(INGRESSES, ingress, {"metadata": metadata}, namespace=NAMESPACE)
            await asyncio.sleep(1)

    async with asyncio.TaskGroup() as tasks:
        changing = tasks.create_task(change())
        yield
        changing.cancel()


@contextlib.asynccontextmanager
async def _own_service(api: ApiClient, says: Fetch, node: str) -> AsyncIterator[dict[str, int]]:
    """Create a Service for the first of two servers on this machine. Yield their ports by response body."""
    here, metadata = own_address(node), {"name": "own", "namespace": NAMESPACE}
    async with _server(here, "one") as server, _server(here, "two") as two:
        await api.create(resources.SERVICES, {"metadata": metadata, "spec": {"ports": [{"port": 80}]}})
        behind = {
            "metadata": {**metadata, "labels": {"kubernetes.io/service-name": "own"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [here]}],
            "ports": [{"port": server, "protocol": "TCP"}],
        }
        await api.create(resources.ENDPOINT_SLICES, behind)
        await api.create(INGRESSES, _ingress("own", OWN, service="own"))
        await until(lambda: _begins(says(OWN), "200 one"), timeout=120, interval=0.02)
        yield {"one": server, "two": two}
    for resource in (INGRESSES, resources.SERVICES, resources.ENDPOINT_SLICES):
        await api.delete(resource, "own", namespace=NAMESPACE)


async def _endpoints(figures: Figures, api: ApiClient, says: Fetch, node: str, reloads: Reloads) -> None:
    async with _own_service(api, says, node) as servers:
        changes, first = [], await reloads()
        for number in range(CHANGES):
            server_name = ("two", "one")[number % 2]
            began = time.perf_counter()
            ports = [{"port": servers[server_name], "protocol": "TCP"}]
            await api.patch(resources.ENDPOINT_SLICES, "own", {"ports": ports}, namespace=NAMESPACE)
            await until(lambda expected=server_name: _begins(says(OWN), f"200 {expected}"), timeout=120, interval=0.005)
            changes.append(time.perf_counter() - began)
            await asyncio.sleep(0.5)
        figures.add("ingress: other endpoints, reloads", await reloads() - first, "reloads")
    figures.add("ingress: other endpoints written → in use, median", 1e3 * statistics.median(changes), "ms")
    figures.add(f"ingress: other endpoints written → in use, worst of {CHANGES}", 1e3 * max(changes), "ms")


async def _certificates(figures: Figures, api: ApiClient, address: str) -> None:
    changes = []
    for _ in range(5):
        before, renewed = await asyncio.to_thread(_shown, address), _certificate()
        began = time.perf_counter()
        await api.patch(resources.SECRETS, "web-tls", {"data": renewed["data"]}, namespace=NAMESPACE)
        await until(lambda before=before: _shows_another(address, before), timeout=120, interval=0.01)
        changes.append(time.perf_counter() - began)
        await asyncio.sleep(0.5)
    figures.add("ingress: a renewed certificate written → shown, worst of 5", 1e3 * max(changes), "ms")


async def _many(
    figures: Figures,
    cluster: LocalCluster,
    api: ApiClient,
    says: Fetch,
    node: str,
    reloads: Reloads,
) -> None:
    """Measure with many Ingresses. The reload counter resets when the process restarts."""
    names = [f"host-{number}" for number in range(MANY)]
    for at in range(0, MANY, 20):
        creations = (api.create(INGRESSES, _ingress(name, f"{name}.example.com")) for name in names[at : at + 20])
        await asyncio.gather(*creations)
    began = time.perf_counter()

    async def response(*where: str) -> bool:
        places = [(name, path) for name in (names[0], names[MANY // 2], names[-1]) for path in ("/0", "/1")]
        return all([await _begins(says(f"{name}.example.com", *where, path=path), "200") for name, path in places])

    await until(response, timeout=120, interval=0.02)
    figures.add(f"ingress: {MANY} x {PATHS} paths, last one made → all answer", time.perf_counter() - began, "s")
    units = "cluster-ingress ingress-haproxy"
    script = f"systemctl stop {units}; rm -rf /var/lib/hanse/ingress/*; systemctl start --no-block {units}"
    await asyncio.to_thread(cluster.shell, node, script)
    began = time.perf_counter()
    await until(lambda: response(node), timeout=120, interval=0.02)
    figures.add(f"ingress: {MANY} x {PATHS} paths from nothing, services started", time.perf_counter() - began, "s")
    figures.add(f"ingress: {MANY} x {PATHS} paths from nothing, reloads", await reloads(), "reloads")
    await api.delete_collection(INGRESSES, namespace=NAMESPACE)


# --- objects -----------------------------------------------------------------------------------------------


def _ingress(name: str, host: str, *, service: str = "web", tls: str = "") -> Object:
    backend = {"service": {"name": service, "port": {"number": 80}}}
    places = ["/"] if tls or service != "web" else [f"/{number}" for number in range(PATHS)]
    paths = [{"path": path, "pathType": "Prefix", "backend": backend} for path in places]
    spec: Object = {"rules": [{"host": host, "http": {"paths": paths}}]}
    annotations = {"nginx.ingress.kubernetes.io/ssl-redirect": "false"}
    if len(places) > 1:
        annotations["nginx.ingress.kubernetes.io/rewrite-target"] = "/"
    if tls:
        spec["tls"] = [{"hosts": [host], "secretName": tls}]
    return {"metadata": {"name": name, "namespace": NAMESPACE, "annotations": annotations}, "spec": spec}


def _certificate() -> Object:
    now = dt.datetime.now(dt.UTC)
    content = CertificateContent(common_name=HOST, dns_names=(HOST,), usages=(Usage.SERVER,))
    pair = issue_key_pair(make_authority("bench", now=now), content, now=now)
    data = {"tls.crt": b64encode(pair.certificate_pem).decode(), "tls.key": b64encode(pair.key_pem).decode()}
    return {"metadata": {"name": "web-tls", "namespace": NAMESPACE}, "type": "kubernetes.io/tls", "data": data}


async def _address(api: ApiClient) -> str:
    async with asyncio.timeout(TIMEOUT):
        while True:
            status = (await api.get(INGRESSES, "web", namespace=NAMESPACE)).get("status") or {}
            if entries := (status.get("loadBalancer") or {}).get("ingress"):
                return str(entries[0]["ip"])
            await asyncio.sleep(0.5)


# --- clients -----------------------------------------------------------------------------------------------


async def _begins(text: Awaitable[str], expected: str) -> bool:
    return (await text).startswith(expected)


async def _reaches(count: Awaitable[int], least: int) -> bool:
    return await count >= least


async def _shows_another(address: str, before: bytes | None) -> bool:
    return await asyncio.to_thread(_shown, address) != before


def _shown(address: str) -> bytes | None:
    """Return the host's certificate without verifying it."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with (
        socket.create_connection((address, 443), 10) as plain,
        context.wrap_socket(plain, server_hostname=HOST) as secured,
    ):
        return secured.getpeercert(binary_form=True)


@contextlib.asynccontextmanager
async def _server(address: str, says: str) -> AsyncIterator[int]:
    """Run an HTTP server with a fixed response and yield its port."""

    async def response(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(asyncio.IncompleteReadError, ConnectionError):
            while await reader.readuntil(b"\r\n\r\n"):
                writer.write(f"HTTP/1.1 200 OK\r\nContent-Length: {len(says)}\r\n\r\n{says}".encode())
        writer.close()

    server = await asyncio.start_server(response, address, 0)
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        server.close()


def _report(figures: Figures, what: str, results: Counter[str]) -> None:
    failed = {message: count for message, count in results.items() if not message.endswith(" 200")}
    figures.add(f"ingress: {what}, requests", results.total(), "requests")
    figures.add(f"ingress: {what}, failed {failed or ''}".rstrip(), sum(failed.values()), "requests")
