"""
Health endpoints of kube-proxy for load balancers and probes.

- /healthz returns 503 if rule syncs keep failing or the node is being deleted.
- /livez is the same but ignores the node's state.
- Each LoadBalancer Service with externalTrafficPolicy: Local has a healthCheckNodePort that reports whether this node
  has endpoints.

Source: kube-proxy, pkg/proxy/healthcheck.
"""

import asyncio
import contextlib
import datetime
import logging
from collections.abc import Callable, Mapping, Sequence

import orjson
from aiohttp import web

from cluster.clock import unix_time
from cluster.kube_proxy.proxy import ServiceProxy
from cluster.kube_proxy.services import ProxiedService
from cluster.machinery.objects import Key
from cluster.net.bounded_site import BoundedSite
from cluster.net.connection_budget import ConnectionBudget
from cluster.net.families import IPV4, Family

log = logging.getLogger(__name__)

UNHEALTHY_AFTER = 60.0  # seconds of failing synchronisations


def _when(seconds: float) -> str:
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).isoformat() if seconds else "0001-01-01T00:00:00Z"


class ProxyHealth:
    """
    Reports the health of `proxies`, one per IP family.

    `node_eligible` returns False while the node is being deleted, so that load balancers stop sending traffic.
    """

    def __init__(self, proxies: Sequence[ServiceProxy], node_eligible: Callable[[], bool]) -> None:
        self._proxies = proxies
        self._node_eligible = node_eligible

    @property
    def is_live(self) -> bool:
        now = unix_time()
        return all(
            proxy.last_success and not (proxy.failing_since and now - proxy.failing_since > UNHEALTHY_AFTER)
            for proxy in self._proxies
        )

    @property
    def is_healthy(self) -> bool:
        return self.is_live and self._node_eligible()

    async def handle(self, request: web.BaseRequest) -> web.Response:
        good = {"/healthz": self.is_healthy, "/livez": self.is_live}.get(request.path)
        if good is None:
            return web.Response(status=404, text="404 page not found\n")
        body = {
            "lastUpdated": _when(min(proxy.last_success for proxy in self._proxies)),
            "currentTime": _when(unix_time()),
            "nodeEligible": self._node_eligible(),
        }
        return web.Response(status=200 if good else 503, body=orjson.dumps(body), content_type="application/json")


class ServiceHealthPorts:
    """Opens and closes the healthCheckNodePorts of one IP family as Services change."""

    def __init__(
        self, health: ProxyHealth, services: Callable[[], Mapping[Key, ProxiedService]], family: Family
    ) -> None:
        self._health = health
        self._services = services
        self._address = "0.0.0.0" if family is IPV4 else "::"  # noqa: S104  (for external load balancers)
        self._open: dict[int, web.ServerRunner] = {}
        self._budget = ConnectionBudget()
        self._wake = asyncio.Event()

    def touch(self) -> None:
        self._wake.set()

    def _desired_ports(self) -> dict[int, Key]:
        return {s.health_check_port: key for key, s in self._services().items() if s.health_check_port}

    async def run(self) -> None:
        """Run until cancelled, then close all ports."""
        try:
            while True:
                await self._wake.wait()
                self._wake.clear()
                wanted = self._desired_ports()
                for port in set(self._open) - set(wanted):
                    await self._open.pop(port).cleanup()
                for port in set(wanted) - set(self._open):
                    with contextlib.suppress(OSError):
                        await self._start(port)
        finally:
            for runner in self._open.values():
                await runner.cleanup()

    async def _start(self, port: int) -> None:
        async def handle(request: web.BaseRequest) -> web.Response:
            return self._answer(port)

        runner = web.ServerRunner(web.Server(handle, access_log=None), shutdown_timeout=0.5)
        await runner.setup()
        try:
            await BoundedSite(runner, self._address, port, self._budget).start()
        except OSError as error:
            await runner.cleanup()
            log.error("cannot open health check port %s: %s. Free it or change healthCheckNodePort.", port, error)
            raise
        self._open[port] = runner

    def _answer(self, port: int) -> web.Response:
        key = self._desired_ports().get(port)
        if key is None:
            return web.Response(status=404)
        count = self._services()[key].local_backends
        healthy = self._health.is_healthy
        body = {
            "service": {"namespace": key.namespace, "name": key.name},
            "localEndpoints": count,
            "serviceProxyHealthy": healthy,
        }
        return web.Response(
            status=200 if count and healthy else 503,
            body=orjson.dumps(body),
            content_type="application/json",
            headers={"X-Load-Balancing-Endpoint-Weight": str(count)},
        )
