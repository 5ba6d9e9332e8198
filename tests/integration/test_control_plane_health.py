"""The health port of the controller manager, as the API server's metrics proxy reads it."""

import ssl
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from cluster.apiserver import serving_certificate
from cluster.apiserver.monitoring.control_plane import ControlPlaneMetrics
from cluster.apiserver.router import route
from cluster.client import progress
from cluster.client.health_server import HealthServer, server_context, serving
from cluster.machinery.status_errors import ServiceUnavailable
from tests.integration.conftest import server_options
from tests.ports import free_ports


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


async def test_api_server_proxies_metrics_of_verified_services(health_port: tuple[int, str]) -> None:
    port, ca_file = health_port
    urls = {"/up": f"https://127.0.0.1:{port}/metrics/slis", "/down": f"https://127.0.0.1:{free_ports(1)[0]}/metrics"}
    trusting = ControlPlaneMetrics(lambda: ssl.create_default_context(cafile=ca_file), urls)

    response = await trusting.serve(None, route("GET", "/up", ""))

    assert b'kubernetes_healthcheck{name="ping",type="healthz"} 1' in response.body
    for proxy, path in ((trusting, "/down"), (ControlPlaneMetrics(ssl.create_default_context, urls), "/up")):
        with pytest.raises(ServiceUnavailable, match="does not respond"):
            await proxy.serve(None, route("GET", path, ""))
