"""
Proxies /metrics/NAME to the control plane services on this master, which listen only on loopback.

A Prometheus in the cluster can scrape them without any further open port. Requests are authorized beforehand, like any
other non-resource URL. The services see the apiserver's kubelet client certificate, not the caller's credentials.
"""

import ssl
from collections.abc import Callable, Mapping

import aiohttp
from aiohttp import web

from cluster import prometheus_text, settings
from cluster.apiserver import responses
from cluster.apiserver.router import Route
from cluster.machinery.status_errors import ServiceUnavailable, method_not_allowed
from cluster.net.connection_errors import why

URLS: Mapping[str, str] = {
    "/metrics/kube-scheduler": f"https://127.0.0.1:{settings.SCHEDULER_PORT}/metrics",
    "/metrics/kube-controller-manager": f"https://127.0.0.1:{settings.CONTROLLER_MANAGER_PORT}/metrics",
    "/metrics/etcd": f"http://127.0.0.1:{settings.ETCD_METRICS_PORT}/metrics",
}
_TIMEOUT = aiohttp.ClientTimeout(total=15)


class ControlPlaneMetrics:
    def __init__(self, tls: Callable[[], ssl.SSLContext], urls: Mapping[str, str] = URLS) -> None:
        self._tls = tls
        self._urls = urls

    def serves(self, path: str) -> bool:
        return path in self._urls

    async def serve(self, request: web.BaseRequest, route: Route) -> web.StreamResponse:
        """Raises ServiceUnavailable if the service fails or does not run on this host."""
        if route.method not in ("GET", "HEAD"):
            raise method_not_allowed()
        url = self._urls[route.path.rstrip("/")]
        try:
            async with (
                aiohttp.ClientSession(timeout=_TIMEOUT) as session,
                session.get(url, ssl=self._tls(), allow_redirects=False) as response,
            ):
                text = await response.read()
        except (aiohttp.ClientError, TimeoutError) as error:
            raise ServiceUnavailable(f"{url} does not respond: {why(error)}") from error
        if response.status != web.HTTPOk.status_code:
            raise ServiceUnavailable(f"{url} returned {response.status}: {text[:200].decode(errors='replace')}")
        return responses.body(text, content_type=prometheus_text.CONTENT_TYPE)
