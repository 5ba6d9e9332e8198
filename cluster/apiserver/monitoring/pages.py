"""
Proxies /prometheus/… to the cluster's Prometheus, which has no users and accepts only apiservers as clients.

Requests are authorized beforehand, like any other non-resource URL. targets.py builds the service discovery responses.
"""

from collections.abc import Callable, Mapping

from aiohttp import web

from cluster.apiserver import responses
from cluster.apiserver.monitoring.connection import PREFIX, Prometheus
from cluster.apiserver.proxy import headers
from cluster.apiserver.proxy.forwarding import ProxyOptions, Target, forward
from cluster.apiserver.router import Route
from cluster.machinery.status_errors import ApiError, BadRequest, ServiceUnavailable, method_not_allowed

_METHODS = frozenset({"GET", "HEAD", "POST"})
_SECONDS = 60.0


class PrometheusPages:
    """
    Serves the Prometheus proxy and the service discovery endpoints.

    Args:
        targets: By path, a function that returns the scrape targets.
    """

    def __init__(self, prometheus: Prometheus, targets: Mapping[str, Callable[[], bytes]]) -> None:
        self._prometheus = prometheus
        self._targets = targets

    def serves(self, path: str) -> bool:
        return path == PREFIX or path in self._targets or path.startswith(f"{PREFIX}/")

    async def serve(self, request: web.BaseRequest, route: Route) -> web.StreamResponse:
        """Raises ApiError."""
        if (render_targets := self._targets.get(route.path.rstrip("/"))) is not None:
            return responses.body(render_targets())
        if route.method not in _METHODS:
            raise method_not_allowed()
        if ".." in route.path.split("/"):
            # The request was authorized for this path, but Prometheus might normalize it to a different one.
            raise BadRequest(f"the path {route.path!r} must not contain '..'")
        onward = headers.onward(request.headers, request.remote or "")
        target = self._prometheus.target(request.rel_url.raw_path_qs)
        options = ProxyOptions(_unreachable, _SECONDS, session=self._prometheus.session())
        return await forward(request, target, onward, options)


def _unreachable(target: Target, cause: str) -> ApiError:
    return ServiceUnavailable(f"Prometheus at {target.authority} is unreachable: {cause}")
