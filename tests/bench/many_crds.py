"""
Benchmark a control plane with 1,000 large CRDs against one with 10.

Both have a controller manager, whose reaction to a CRD is part of the cost. Times are CPU seconds. The wait is the most
that the API server spent while one small GET was in flight. The suite fails if a controller stops working.
"""

import contextlib
import functools
import statistics
import sys
import time
import urllib.error
from collections.abc import Iterator
from typing import Any

from tests.bench import limit_cases
from tests.bench.control_plane import ADMIN, Server
from tests.bench.figures import Figures, resident_memory
from tests.bench.limit_cases import BenchClient
from tests.bench.limits import cost_of, cpu_seconds, limited_server, report
from tests.integration.control_plane_processes import KUBECONFIG, process
from tests.waiting import eventually

FEW, MANY = 10, 1000
CHANGES = 9
SETTLE_SECONDS = 1.6
"""Long enough for the garbage collector to discover a new kind and watch it."""
PROTOBUF = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
_TIMEOUT = 300.0


def measure(figures: Figures, many: int = MANY) -> None:
    costs = {}
    with limited_server() as (server, url), contextlib.ExitStack() as connections:
        installed = 0
        for count in (FEW, many):
            client = BenchClient(server, url, connections)
            for at in range(installed, count):
                limit_cases.define(client, limit_cases.large_schema(), f"group{at % 100}.example.com")
            installed = count
            with _controller_manager(server) as manager:
                _check_controllers(figures, server, BenchClient(server, url, connections), count)
                costs[count] = _measure_change(figures, server, BenchClient(server, url, connections), manager, count)
            _measure_documents(figures, server, BenchClient(server, url, connections), count)
            figures.add(f"apiserver memory with {count} CRDs", resident_memory(server.pid), "MiB")
    for at, name in enumerate(("apiserver", "controller manager")):
        figures.add(f"one more CRD, {many} against {FEW}: {name}", costs[many][at] / costs[FEW][at], "x")


@contextlib.contextmanager
def _controller_manager(server: Server) -> Iterator[int]:
    config = server.directory / "kubeconfig"
    config.write_text(KUBECONFIG.format(port=server.port, ca=server.certificate, token=ADMIN))
    flags = (f"--kubeconfig={config}", "--leader-elect=false", "--secure-port=0")
    limited = ("prlimit", "--nofile=1024:")  # systemd's soft limit
    argv = (*limited, sys.executable, "-m", "cluster.controller_manager", *flags)
    with process(server.directory / "controller-manager.log", *argv) as running:
        yield running.pid


def _measure_change(figures: Figures, server: Server, client: BenchClient, manager: int, count: int) -> list[float]:
    """Return the median CPU seconds of the API server and of the controller manager for one more small CRD."""

    def change(number: int) -> int:
        return limit_cases.define(client, {"type": "string"}, f"small{count}-{number}.example.com")[0]

    samples = []
    for number in range(CHANGES):
        before = [cpu_seconds(pid) for pid in (server.pid, manager)]
        change(number)
        time.sleep(SETTLE_SECONDS)
        samples.append([cpu_seconds(pid) - began for pid, began in zip((server.pid, manager), before, strict=True)])
    medians = [statistics.median(column) for column in zip(*samples, strict=True)]
    for name, seconds in zip(("apiserver", "controller manager"), medians, strict=True):
        figures.add(f"one more CRD beside {count}: {name} CPU", 1000 * seconds, "ms")

    def settled_change() -> int:
        status = change(CHANGES)
        time.sleep(SETTLE_SECONDS)
        return status

    figures.add(f"one more CRD beside {count}: wait", cost_of(server, settled_change).wait, "s")
    return medians


def _measure_documents(figures: Figures, server: Server, client: BenchClient, count: int) -> None:
    for path in ("/apis", "/openapi/v3", "/openapi/v3/apis/group0.example.com/v1", "/openapi/v2"):
        report(figures, f"{path} with {count} CRDs", cost_of(server, client.prepare("GET", path)))
    protobuf = client.prepare("GET", "/openapi/v2", accept=PROTOBUF)
    report(figures, f"/openapi/v2 as protobuf with {count} CRDs", cost_of(server, protobuf))


def _check_controllers(figures: Figures, server: Server, client: BenchClient, count: int) -> None:
    """Use garbage collection, a quota and namespace deletion on custom resources."""
    plural, namespace = limit_cases.define(client, {"type": "string"})[1], f"crds-{count}"
    core, owners = f"/api/v1/namespaces/{namespace}", f"/apis/example.com/v1/namespaces/{namespace}/{plural}"
    kind = {"apiVersion": "example.com/v1", "kind": plural.upper()}
    wait = functools.partial(eventually, timeout=_TIMEOUT)

    def status_of(method: str, path: str, body: Any = None) -> int:
        try:
            server.call(method, path, body)
        except urllib.error.HTTPError as error:
            with error:
                return error.code
        return 200

    server.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
    owner = server.call("POST", owners, {**kind, "metadata": {"name": "owner"}})
    reference = {**kind, "name": "owner", "uid": owner["metadata"]["uid"]}
    server.call("POST", f"{core}/configmaps", {"metadata": {"name": "owned", "ownerReferences": [reference]}})
    hard = {f"count/{plural}.example.com": "1"}
    server.call("POST", f"{core}/resourcequotas", {"metadata": {"name": "one"}, "spec": {"hard": hard}})
    wait(lambda: server.call("GET", f"{core}/resourcequotas/one")["status"].get("used") == hard, "the quota's usage")
    if status_of("POST", owners, {**kind, "metadata": {"name": "second"}}) != 403:
        raise SystemExit(f"the quota is not enforced with {count} CRDs")

    server.call("DELETE", f"{owners}/owner")
    wait(lambda: status_of("GET", f"{core}/configmaps/owned") == 404, "garbage collection")

    server.call("DELETE", f"{core}/resourcequotas/one")
    server.call("POST", owners, {**kind, "metadata": {"name": "left"}})

    def delete_namespace() -> int:
        server.call("DELETE", core)
        wait(lambda: status_of("GET", core) == status_of("GET", f"{owners}/left") == 404, "namespace deletion")
        return 200

    report(figures, f"namespace deletion with {count} CRDs", cost_of(server, delete_namespace))


if __name__ == "__main__":
    measure(Figures(sys.stdout), *map(int, sys.argv[1:]))
