"""A member that appears to run one Pod on one node, with logs, exec sessions and resource metrics."""

import asyncio
import contextlib
import socketserver
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster.api import resources
from cluster.apiserver.metrics_api import kinds as metrics
from cluster.client.kubeconfig import load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import NotFound
from cluster.single_process.identity import ensure_identity
from cluster.testing import ControlPlane, control_plane
from tests.integration.federation.agents import call
from tests.waiting import TIMEOUT, eventually

LINES = b"a line of the member\n" * 200_000
POD: dict[str, Any] = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "web"},
    "spec": {"nodeName": "real", "containers": [{"name": "web", "image": "registry.test/web:1"}]},
}
MEASURED = {"timestamp": "2026-01-01T00:00:00Z", "window": "15s"}


class Kubelet(socketserver.StreamRequestHandler):
    """Serves long logs and echoes the data sent to a session."""

    def handle(self) -> None:
        path = self.rfile.readline().split()[1]
        head = []
        while (line := self.rfile.readline().strip()) != b"":
            head.append(line.lower())
        if path.startswith(b"/containerLogs"):
            self.wfile.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(LINES) + LINES)
            self.rfile.read(1)  # wait until the client has read everything
            return
        if b"upgrade: echo" not in head:
            self.wfile.write(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
            return
        self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
        with contextlib.suppress(OSError):
            while data := self.request.recv(1 << 16):
                self.request.sendall(data)


@contextlib.contextmanager
def serving_kubelet(certificate: Path, key: Path) -> Iterator[int]:
    """Run `Kubelet` on loopback, and yield its port."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Kubelet) as kubelet:
        kubelet.socket = context.wrap_socket(kubelet.socket, server_side=True)
        kubelet.daemon_threads = True
        serving = threading.Thread(target=kubelet.serve_forever)
        serving.start()
        try:
            yield kubelet.server_address[1]
        finally:
            kubelet.shutdown()
            serving.join()


@contextlib.contextmanager
def working_member(folder: Path) -> Iterator[ControlPlane]:
    identity = ensure_identity(folder, addresses=("127.0.0.1",), service_address="10.96.0.1", temporary=True)
    with control_plane() as plane, serving_kubelet(identity.certificate, identity.key) as port:
        login = load_kubeconfig(plane.kubeconfig)
        status = {
            "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
        }
        call(login, lambda it: it.create(resources.NODES, {"metadata": {"name": "real"}}))
        call(login, lambda it: it.patch(resources.NODES, "real", {"status": status}, subresource="status"))
        account = resources.SERVICE_ACCOUNTS
        eventually(lambda: call(login, lambda it: it.list(account, namespace="default"))["items"], "an account")
        call(login, lambda it: it.create(resources.PODS, POD, namespace="default"))
        call(login, lambda it: serve_metrics(it, pod="web", node="real"))
        yield plane


async def serve_metrics(member: ApiClient, *, pod: str, node: str, pod_cpu: str = "250m") -> None:
    """Store metrics-server responses as custom resources of the metrics API's kinds."""
    approved = {"api-approved.kubernetes.io": "unapproved, for tests"}
    definitions = resources.named("customresourcedefinitions.apiextensions.k8s.io")
    for definition in metrics.definitions():
        wanted = {**definition, "metadata": {"name": definition["metadata"]["name"], "annotations": approved}}
        await member.create(definitions, {key: value for key, value in wanted.items() if key != "status"})
    usage = {"cpu": pod_cpu, "memory": "64Mi"}
    labels = {"app": "web"}
    of_pod = {**MEASURED, "metadata": {"name": pod, "labels": labels}, "containers": [{"name": "web", "usage": usage}]}
    of_node = {**MEASURED, "metadata": {"name": node}, "usage": {"cpu": "1250m", "memory": "2Gi"}}
    for kind, namespace, obj in (("PodMetrics", "default", of_pod), ("NodeMetrics", "", of_node)):
        plural = "pods" if namespace else "nodes"
        resource = resources.Resource(metrics.GROUP, "v1beta1", plural, kind, bool(namespace))
        await _create_once_served(
            member, resource, {"apiVersion": resource.api_version, "kind": kind, **obj}, namespace
        )


async def _create_once_served(
    member: ApiClient, resource: resources.Resource, obj: dict[str, Any], namespace: str
) -> None:
    async with asyncio.timeout(TIMEOUT):
        while True:
            with contextlib.suppress(NotFound):
                await member.create(resource, obj, namespace=namespace)
                return
            await asyncio.sleep(0.1)
