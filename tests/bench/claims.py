"""
Benchmark claims of the default class: time until they are bound and their Pods run, singly and 100 concurrently.

Uses the single-process cluster with two hollow Nodes, so it measures only the binder, provisioner and scheduler.
"""

import http.client
import json
import ssl
import statistics
import time
import urllib.parse
from collections.abc import Callable
from typing import Any

from cluster.testing import ControlPlane, control_plane
from tests.bench.figures import Figures

ONE_BY_ONE = 20
CONCURRENT = 100
PLACE = "/api/v1/namespaces/default"


def measure(figures: Figures) -> None:
    with control_plane(hollow_nodes=2) as plane:
        call = _caller(plane)
        _wait(lambda: bool(call(f"{PLACE}/serviceaccounts")["items"]))
        _wait(lambda: bool(call("/apis/storage.k8s.io/v1/storageclasses")["items"]))
        _make(call, "first")
        _wait(lambda: _phase(call, "pods", "first") == "Running")
        bound, running = [], []
        for number in range(ONE_BY_ONE):
            name, began = f"one-{number}", time.perf_counter()
            _make(call, name)
            _wait(lambda name=name: _phase(call, "persistentvolumeclaims", name) == "Bound")
            bound.append(time.perf_counter() - began)
            _wait(lambda name=name: _phase(call, "pods", name) == "Running")
            running.append(time.perf_counter() - began)
        for what, seconds in (("Bound", bound), ("Running", running)):
            figures.add(f"claim and Pod created → {what}, median", 1e3 * statistics.median(seconds), "ms")
            figures.add(f"claim and Pod created → {what}, worst of {ONE_BY_ONE}", 1e3 * max(seconds), "ms")
        began = time.perf_counter()
        for number in range(CONCURRENT):
            _make(call, f"many-{number}")
        everybody = 1 + ONE_BY_ONE + CONCURRENT
        _wait(lambda: _running(call) == everybody)
        figures.add(f"{CONCURRENT} claims and Pods concurrently, all Running", time.perf_counter() - began, "s")
        figures.add("volumes a claim", len(call("/api/v1/persistentvolumes")["items"]) / everybody, "")


Call = Callable[..., Any]


def _caller(plane: ControlPlane) -> Call:
    """Return a function that sends requests over one connection and decodes the responses."""
    address = urllib.parse.urlsplit(plane.url)
    context = ssl.create_default_context(cafile=plane.ca_file)
    connection = http.client.HTTPSConnection(address.hostname or "", address.port, context=context, timeout=60)
    headers = {"Authorization": f"Bearer {plane.token}", "Content-Type": "application/json"}

    def call(path: str, body: Any = None) -> Any:
        connection.request("GET" if body is None else "POST", path, body and json.dumps(body), headers)
        response = connection.getresponse()
        content = response.read()
        if response.status >= 300:
            raise SystemExit(f"{path}: {content.decode()}")
        return json.loads(content)

    return call


def _make(call: Call, name: str) -> None:
    claim_spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    call(f"{PLACE}/persistentvolumeclaims", {"metadata": {"name": name}, "spec": claim_spec})
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
    spec = {"containers": [{"name": "main", "image": "pause:3"}], "volumes": volumes}
    call(f"{PLACE}/pods", {"metadata": {"name": name}, "spec": spec})


def _phase(call: Call, resource: str, name: str) -> str:
    return str(call(f"{PLACE}/{resource}/{name}")["status"].get("phase"))


def _running(call: Call) -> int:
    return len(call(f"{PLACE}/pods?fieldSelector=status.phase%3DRunning")["items"])


def _wait(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 300
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit("timed out waiting for claims to bind and Pods to run")
        time.sleep(0.005)
