"""The health port of the controller manager, as `provision status` and the API server's metrics proxy read it."""

import asyncio
import ssl
import sys
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.apiserver import serving_certificate
from cluster.apiserver.monitoring.control_plane import ControlPlaneMetrics
from cluster.apiserver.router import route
from cluster.client import progress
from cluster.client.health_server import HealthServer, server_context, serving
from cluster.machinery.status_errors import ServiceUnavailable
from provisioner.actions.status.controllers import read_stuck_controllers
from provisioner.actions.status.model import ClusterStatus, HostStatus
from provisioner.actions.status.text import status_lines
from tests.integration.conftest import server_options
from tests.ports import free_ports


class LocalTransport:
    async def run(self, argv: Sequence[str], *, stdin: bytes) -> Any:
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(sys.executable, *argv[1:], stdin=pipe, stdout=pipe, stderr=pipe)
        return SimpleNamespace(stdout=(await process.communicate(stdin))[0].decode())


@pytest.fixture
async def health_port(tmp_path: Path) -> AsyncIterator[tuple[int, str]]:
    """Yield the port and the CA file."""

    async def allow(_: Any) -> bool:
        return True

    certificate, key = serving_certificate.serving_files(server_options("http://127.0.0.1:1", tmp_path), "10.0.0.1")
    server = HealthServer({"ping": lambda: True}, allow=allow, more_checks=progress.checks)
    context = server_context(Path(certificate), Path(key), None)
    async with serving(server, host="127.0.0.1", port=0, context=context) as port:
        yield port, str(certificate)


async def test_status_names_a_stuck_controller(health_port: tuple[int, str], monkeypatch: pytest.MonkeyPatch) -> None:
    with progress.tracked("garbage-collector") as collector, collector.working():
        assert await read_stuck_controllers(LocalTransport(), *health_port) == []
        monkeypatch.setattr(progress, "STUCK_SECONDS", 1e-9)
        with progress.tracked("idle"):
            stuck = await read_stuck_controllers(LocalTransport(), *health_port)

    host = HostStatus("m1", "10.0.0.2", ["control_plane"], "running", stuck_controllers=stuck)
    lines = status_lines(ClusterStatus("dev", "cluster", "local", False, [], [host]))
    assert any(line.startswith("m1: stuck controllers: garbage-collector. ") for line in lines)


async def test_api_server_proxies_metrics_of_verified_services(health_port: tuple[int, str]) -> None:
    port, ca_file = health_port
    urls = {"/up": f"https://127.0.0.1:{port}/metrics/slis", "/down": f"https://127.0.0.1:{free_ports(1)[0]}/metrics"}
    trusting = ControlPlaneMetrics(lambda: ssl.create_default_context(cafile=ca_file), urls)

    response = await trusting.serve(None, route("GET", "/up", ""))

    assert b'kubernetes_healthcheck{name="ping",type="healthz"} 1' in response.body
    for proxy, path in ((trusting, "/down"), (ControlPlaneMetrics(ssl.create_default_context, urls), "/up")):
        with pytest.raises(ServiceUnavailable, match="does not respond"):
            await proxy.serve(None, route("GET", path, ""))
