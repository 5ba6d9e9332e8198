"""Fake kubelets that serve /metrics/resource over TLS for hollow nodes, with usage set by the test."""

import contextlib
import datetime as dt
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path

from aiohttp import web

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.kubelet.node.resource_metrics import resource_metrics
from cluster.kubelet.node.stats import NodeUsage, Running
from cluster.kubelet.runtime.interface import Container, ContainerState, ContainerUsage
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from cluster.net.server_verification import verifying_context
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair

MEBIBYTE = 1 << 20
Cores = Callable[[], Awaitable[Mapping[tuple[str, str, str], float]]]
"""Returns the current CPU usage by namespace, Pod and container."""


class FakeKubelet:
    """One fake kubelet for any number of nodes, which all report the same metrics."""

    def __init__(self, cores: Cores) -> None:
        self._cores = cores
        self._used: dict[tuple[str, str, str], float] = {}
        self._started: dict[tuple[str, str, str], float] = {}
        self._last = time.time()
        self.asked = 0
        self.port = 0

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        assert request.path == "/metrics/resource"
        self.asked += 1
        rates = await self._cores()
        now = time.time()
        passed, self._last = now - self._last, now
        running, usage, total = [], {}, 0.0
        for key, cores in rates.items():
            # Backdate new containers, so that rates are available immediately.
            self._used[key] = self._used.get(key, 60 * cores) + cores * passed
            started = self._started.setdefault(key, now - 60)
            total += self._used[key]
            namespace, pod, name = key
            identity = "/".join(key)
            container = _container(identity, name, int(started * 1e9))
            running.append(Running({"metadata": {"namespace": namespace, "name": pod}}, container))
            usage[identity] = ContainerUsage(
                identity, int(now * 1e9), int(self._used[key] * 1e9), 64 * MEBIBYTE, 64 * MEBIBYTE, 0, 0, 0, 0, 0
            )
        node = NodeUsage(int((total + now) * 1e9), 0, 512 * MEBIBYTE, 0, 0, 0, int(now * 1e9))
        return web.Response(text=resource_metrics(node, running, usage))

    @contextlib.asynccontextmanager
    async def running(self, directory: Path) -> AsyncIterator[None]:
        """Serve until the block exits. The TLS key is written to `directory`."""
        runner = web.ServerRunner(web.Server(self._answer, access_log=None), shutdown_timeout=0.1)
        await runner.setup()
        try:
            site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=_tls(directory))
            await site.start()
            self.port = runner.addresses[0][1]
            yield
        finally:
            await runner.cleanup()

    async def serve_for(self, client: ApiClient, node: str) -> None:
        """Point a node's kubelet endpoint at this server."""
        await client.patch(resources.NODES, node, {"status": where(self.port)}, subresource="status")


class Addresses:
    """Satisfies `Kubelets`."""

    def __init__(self, ports: Mapping[str, int]) -> None:
        self._ports = ports
        self._tls = verifying_context()
        self._tls.check_hostname, self._tls.verify_mode = False, ssl.CERT_NONE

    def context(self) -> ssl.SSLContext:
        return self._tls

    def address_of(self, node_name: str) -> tuple[str, int]:
        if node_name not in self._ports:
            raise NotFound(f"no address of {node_name}")
        return "127.0.0.1", self._ports[node_name]


def where(port: int) -> Object:
    return {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
    }


def _container(identity: str, name: str, started: int) -> Container:
    return Container(identity, "", name, 0, ContainerState.RUNNING, started_at=started)


def _tls(directory: Path) -> ssl.SSLContext:
    now = dt.datetime.now(dt.UTC)
    content = CertificateContent("node", ip_addresses=("127.0.0.1",), usages=(Usage.SERVER,))
    pair = issue_key_pair(make_authority("nodes", now=now), content, now=now)
    both = directory / "kubelet.pem"
    both.write_bytes(pair.certificate_pem + pair.key_pem)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(both)
    return context
