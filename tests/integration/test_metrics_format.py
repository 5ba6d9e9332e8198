"""Check the services' metrics with `promtool check metrics`."""

import asyncio
import subprocess

from cluster.client import controller, request_metrics
from cluster.client.metrics import exposition
from cluster.dns import service as dns
from cluster.ingress import controller as ingress
from cluster.kube_proxy import proxy
from cluster.kubelet import series
from cluster.kubelet.node import certificates
from cluster.log_shipper import series as logs
from cluster.scheduler import scheduler
from tests.integration.conftest import Api
from tests.integration.prometheus_programs import promtool as promtool

LOADED = (certificates, controller, dns, ingress, logs, proxy, request_metrics, scheduler, series)
"""Modules that register metrics on import."""
UPSTREAMS = ("kubelet_certificate_manager_client_expiration_renew_errors", "pv_collector_")
"""Upstream metric names that violate the naming conventions."""


def complaints(promtool: str, page: str) -> list[str]:
    done = subprocess.run([promtool, "check", "metrics"], input=page, capture_output=True, text=True, check=False)
    return [line for line in (done.stdout + done.stderr).splitlines() if line and not line.startswith(UPSTREAMS)]


async def test_metrics_pass_promtool(api: Api, promtool: str) -> None:
    await api.namespace("shop")
    status, of_the_api = await api.call("GET", "/metrics")
    assert status == 200
    for page in (exposition(), of_the_api):
        assert "# TYPE" in page
        assert await asyncio.to_thread(complaints, promtool, page) == []
