"""`kubectl top` and autoscalers on real hosts, including replacing the metrics server and reverting that."""

import asyncio
import base64
import contextlib
import datetime as dt
import json
import pathlib
import socket
import ssl
import threading
import uuid
from collections.abc import Iterator
from typing import Any

import pytest

from tests.fakes.extension_server import Certificates, ExtensionServer, api_service, service_objects
from tests.machines.conftest import Operator
from tests.waiting import eventually

USAGE = {"cpu": "250m", "memory": "64Mi"}
VERBS = ["get", "list"]
RESOURCES = [
    {"name": "nodes", "singularName": "", "namespaced": False, "kind": "NodeMetrics", "verbs": VERBS},
    {"name": "pods", "singularName": "", "namespaced": True, "kind": "PodMetrics", "verbs": VERBS},
]


def metrics(kind: str, objects: list[dict[str, Any]]) -> dict[str, Any]:
    """Return a metrics.k8s.io list with the same usage for every node or container."""
    when = {"timestamp": dt.datetime.now(dt.UTC).strftime("%Y-%m-%dT%H:%M:%SZ"), "window": "15s"}
    items = []
    for obj in objects:
        containers = [{"name": c["name"], "usage": USAGE} for c in obj["spec"].get("containers", [])]
        used = {"containers": containers} if containers else {"usage": USAGE}
        metadata = {key: obj["metadata"][key] for key in ("name", "namespace") if key in obj["metadata"]}
        items.append({"metadata": metadata, **when, **used})
    return {"kind": f"{kind}List", "apiVersion": "metrics.k8s.io/v1beta1", "metadata": {}, "items": items}


@contextlib.contextmanager
def in_a_thread(server: ExtensionServer, host: str, context: ssl.SSLContext) -> Iterator[None]:
    started, ended = threading.Event(), threading.Event()

    async def serve() -> None:
        async with server.running(host, context):
            started.set()
            await asyncio.to_thread(ended.wait)

    thread = threading.Thread(target=lambda: asyncio.run(serve()))
    thread.start()
    try:
        assert started.wait(10)
        yield
    finally:
        ended.set()
        thread.join()


def address_towards(node: dict[str, Any]) -> str:
    """Return this machine's address on the node network."""
    addresses = {a["type"]: a["address"] for a in node["status"]["addresses"]}
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect((addresses["InternalIP"], 9))
        return str(probe.getsockname()[0])


def front_proxy_authority(person: Operator) -> str:
    """Return the front proxy CA that the cluster publishes for extension apiservers."""
    published = person.get("configmap", "extension-apiserver-authentication", "-n", "kube-system")["data"]
    assert json.loads(published["requestheader-allowed-names"]) == ["front-proxy-client"]
    return str(published["requestheader-client-ca-file"])


pytestmark = pytest.mark.usefixtures("equipped")


def top(person: Operator, *arguments: str) -> list[list[str]]:
    """Return the rows of `kubectl top`, or none if there are no metrics yet."""
    done = person.try_kubectl("top", *arguments, "--no-headers")
    return [line.split() for line in done.out.splitlines()] if done.code == 0 else []


def test_an_autoscaler_follows_the_load_of_real_containers(cluster: Operator, autoscaled: str) -> None:
    eventually(
        lambda: cluster.get("deployment", "web", "-n", autoscaled)["spec"]["replicas"] > 1, "more Pods", timeout=180
    )
    reason = "reason: cpu resource utilization (percentage of request) above target"
    eventually(lambda: reason in cluster.kubectl("describe", "hpa", "web", "-n", autoscaled), "the Event is recorded")


def test_top_shows_what_a_metrics_server_measures(cluster: Operator, tmp_path: pathlib.Path) -> None:
    namespace = f"metrics-{uuid.uuid4().hex[:6]}"
    cluster.create_namespace(namespace)
    cluster.kubectl("run", "busy", "--image=hanse.local/web:1", "-n", namespace)
    nodes = cluster.get("nodes")["items"]
    host = address_towards(nodes[0])
    server = ExtensionServer("metrics.k8s.io", "v1beta1", RESOURCES)
    pods = cluster.get("pods", "-n", namespace)["items"]
    server.pages[f"{server.root}/nodes"] = metrics("NodeMetrics", nodes)
    server.pages[f"{server.root}/namespaces/{namespace}/pods"] = metrics("PodMetrics", pods)
    certificates = Certificates(tmp_path, proxy_authorities=front_proxy_authority(cluster))
    context = certificates.server_context(f"extension.{namespace}.svc")
    authorities = base64.b64encode(certificates.servers.certificate_pem).decode()

    eventually(lambda: len(top(cluster, "nodes")) == len(nodes), "the cluster's own figures", timeout=90)
    with in_a_thread(server, host, context):
        objects = [obj for _, obj in service_objects(namespace, host, server.port)]
        manifests = [*objects, api_service(server, namespace, authorities)]
        cluster.kubectl("apply", "-f", "-", stdin=json.dumps({"kind": "List", "apiVersion": "v1", "items": manifests}))
        try:
            expected = sorted(node["metadata"]["name"] for node in nodes)

            def all_apiservers_report_them() -> bool:
                """Return whether every apiserver reports these metrics."""
                return all(
                    [row[:2] for row in sorted(top(cluster, "nodes"))] == [[name, "250m"] for name in expected]
                    for _ in range(3)
                )

            eventually(all_apiservers_report_them, "the server's figures", timeout=60)
            shown = cluster.kubectl("top", "pods", "-n", namespace).splitlines()
            assert shown[1].split() == ["busy", "250m", "64Mi"]
            users = {headers.get("X-Remote-User") for _, _, headers in server.asked}
            assert {"kubernetes-admin", "system:kube-aggregator"} <= users
        finally:
            cluster.kubectl("delete", "apiservice", "v1beta1.metrics.k8s.io")
            cluster.kubectl("delete", "namespace", namespace, "--timeout=60s", timeout=90)
    eventually(
        lambda: len([row for row in top(cluster, "nodes") if row[3] != "64Mi"]) == len(nodes),
        "the cluster's own figures again",
        timeout=90,
    )
