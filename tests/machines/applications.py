"""A third-party program that a test installs in a namespace of its own."""

import contextlib
import dataclasses
import http.client
import json
import re
import uuid
from collections.abc import Iterator, Mapping
from typing import Any

from tests.machines.conftest import Operator, machine_address

SLOW = 600
"""Seconds to wait for a large program on a busy machine."""


@dataclasses.dataclass(frozen=True)
class Response:
    status: int
    text: str

    def json(self) -> Any:
        assert 200 <= self.status < 300, self
        return json.loads(self.text)


@dataclasses.dataclass(frozen=True)
class NodePort:
    address: str
    port: int

    def request(self, method: str, path: str, body: Any = None, headers: Mapping[str, str] | None = None) -> Response:
        """Send `body` as JSON. If the connection fails, the status is 0 and the text is the error."""
        with contextlib.closing(http.client.HTTPConnection(self.address, self.port, timeout=120)) as connection:
            try:
                connection.request(method, path, None if body is None else json.dumps(body), dict(headers or {}))
                response = connection.getresponse()
                return Response(response.status, response.read().decode())
            except (OSError, http.client.HTTPException) as error:
                return Response(0, repr(error))


@dataclasses.dataclass(frozen=True)
class Application:
    cluster: Operator
    namespace: str

    def kubectl(self, *args: str, stdin: str = "") -> str:
        return self.cluster.kubectl(f"--namespace={self.namespace}", *args, stdin=stdin, timeout=SLOW + 30)

    def get(self, *args: str) -> Any:
        return self.cluster.get(f"--namespace={self.namespace}", *args)

    def apply(self, manifests: str, **values: str) -> None:
        """Apply manifests in which ${NAMESPACE} and the names of `values` are replaced."""
        values["NAMESPACE"] = self.namespace
        self.kubectl("apply", "-f", "-", stdin=re.sub(r"\$\{(\w+)\}", lambda match: values[match[1]], manifests))

    def wait_for_rollout(self, *workloads: str) -> None:
        for workload in workloads:
            self.kubectl("rollout", "status", workload, f"--timeout={SLOW}s")

    def pods(self, selector: str) -> dict[str, Any]:
        return {pod["metadata"]["name"]: pod for pod in self.get("pods", f"--selector={selector}")["items"]}

    def node_port(self, service: str) -> NodePort:
        """Return the first port of a Service on the first machine."""
        return NodePort(machine_address(self.cluster, 1), self.get("service", service)["spec"]["ports"][0]["nodePort"])

    def log_lines(self, workload: str, pattern: str) -> list[str]:
        """Return the lines of the log that contain a regular expression."""
        return [line for line in self.kubectl("logs", workload).splitlines() if re.search(pattern, line)]

    def print_state(self) -> None:
        """Print the Pods, warnings and logs, which pytest shows if the test failed."""
        namespace = f"--namespace={self.namespace}"
        logs = ("logs", "--selector=!unused", "--all-containers", "--prefix", "--tail=80", "--ignore-errors")
        for command in (("get", "pods", "--output=wide"), ("events", "--types=Warning"), logs):
            done = self.cluster.try_kubectl(namespace, *command)
            print(done.out, done.err)


@contextlib.contextmanager
def application(cluster: Operator, name: str) -> Iterator[Application]:
    """Create a namespace. Afterwards, delete it and the cluster-scoped objects with the label `test: ${NAMESPACE}`."""
    installed = Application(cluster, f"{name}-{uuid.uuid4().hex[:6]}")
    cluster.create_namespace(installed.namespace)
    try:
        yield installed
    finally:
        installed.print_state()
        installed.kubectl("delete", "namespace", installed.namespace, f"--timeout={SLOW}s")
        kinds = "clusterrolebindings,clusterroles,ingressclasses"
        cluster.kubectl("delete", kinds, f"--selector=test={installed.namespace}")
