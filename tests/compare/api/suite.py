"""Send unusual but legal requests to either API server, each scenario in a namespace of its own."""

import asyncio
import contextlib
import hashlib
import http.server
import pathlib
import ssl
import tempfile
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from tests.compare.api import documents, free_form, protocol, queries
from tests.compare.api.exchanges import Connection, request
from tests.compare.suite import Observations, Scenario, Side, Suite, upstream_program
from tests.integration.control_plane_processes import ControlPlane, running
from tests.waiting import eventually

_FLAGS = ("--endpoint-reconciler-type=none", "--kubelet-preferred-address-types=InternalIP")
_CLIENTS = 8
_NAMESPACE = (
    request("POST", "/api/v1/namespaces", {"metadata": {"name": "@"}}),
    request("POST", "/api/v1/namespaces/@/configmaps", {"metadata": {"name": "a", "labels": {"x": "1"}}}),
    request("POST", "/api/v1/namespaces/@/configmaps", {"metadata": {"name": "b"}}),
)


def scenarios() -> list[Scenario]:
    named = [*queries.scenarios(), *protocol.scenarios(), *documents.scenarios(), *free_form.scenarios()]
    assert len(dict(named)) == len(named), "the names of scenarios must be unique"
    return [Scenario(name, requests) for name, requests in named]


class _EchoingKubelet(http.server.BaseHTTPRequestHandler):
    """Responds with the request's target, so that a scenario sees what a kubelet would receive."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        body = self.path.encode()
        self.send_response(400 if "Upgrade" in self.headers else 200)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET  # noqa: N815 - the name that http.server calls

    def log_message(self, *_: object) -> None:
        """Do not print each request."""


@contextlib.contextmanager
def _kubelet(plane: ControlPlane) -> Iterator[int]:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(plane.certificate, plane.certificate.with_suffix(".key"))
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), _EchoingKubelet) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


def _prepare(plane: ControlPlane, kubelet_port: int) -> None:
    status = {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": kubelet_port}},
    }
    with contextlib.closing(Connection(plane)) as connection:
        node = request("POST", "/api/v1/nodes", {"metadata": {"name": queries.NODE}, "status": status})
        connection.require([node, free_form.DEFINITION])
        eventually(lambda: connection.send(request("GET", free_form.ALL_VALUES))[0].status == 200)


def _run(plane: ControlPlane, scenario: Scenario) -> list[dict[str, Any]]:
    namespace = f"n{hashlib.sha256(scenario.name.encode()).hexdigest()[:10]}"
    with contextlib.closing(Connection(plane, namespace)) as connection:
        connection.require(_NAMESPACE)
        return [connection.observe(sent) for sent in scenario.input]


def _observe(side: Side, selected: Sequence[Scenario]) -> Observations:
    program = {"apiserver_command": [upstream_program("kube-apiserver")]} if side == "upstream" else {}
    with (
        tempfile.TemporaryDirectory(prefix="hanse-compare-") as home,
        running(pathlib.Path(home), apiserver_flags=_FLAGS, **program) as plane,
        _kubelet(plane) as port,
        ThreadPoolExecutor(_CLIENTS) as clients,
    ):
        _prepare(plane, port)
        observed = clients.map(partial(_run, plane), selected)
        return {scenario.name: responses for scenario, responses in zip(selected, observed, strict=True)}


SUITE = Suite("api", scenarios, partial(asyncio.to_thread, _observe))
