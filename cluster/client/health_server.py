"""
The HTTPS port of a service: /healthz, /livez, /readyz, /metrics and /metrics/slis.

As upstream, the health endpoints need no authentication. Metrics do; the caller supplies the authorizer.
"""

import contextlib
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path

from aiohttp import web

from cluster import prometheus_text
from cluster.client.metrics import exposition
from cluster.net.bounded_site import BoundedSite
from cluster.net.connection_budget import ConnectionBudget
from cluster.net.server_verification import verifying_context
from cluster.process.serving_tls import RenewedContext

Check = Callable[[], bool]
Page = str | Callable[[], str]
Allow = Callable[[web.BaseRequest], Awaitable[bool]]

OPEN_PATHS = frozenset({"/healthz", "/livez", "/readyz"})
_STATE = "kubernetes_healthcheck"


async def deny_all(_request: web.BaseRequest) -> bool:
    """Deny every request. With this default authorizer, only the health endpoints are served."""
    return False


class HealthServer:
    """
    Responds with `ok` while all checks pass.

    Args:
        checks: The /healthz checks, by name.
        allow: The authorizer for the metrics and `pages`.
        more_checks: Returns additional checks, which can come and go.
        pages: Extra plain-text pages by path, as strings or as functions called per request.
    """

    def __init__(
        self,
        checks: Mapping[str, Check],
        *,
        allow: Allow = deny_all,
        pages: Mapping[str, Page] | None = None,
        more_checks: Callable[[], Mapping[str, Check]] = dict,
    ) -> None:
        self._checks = checks
        self._more_checks = more_checks
        self._allow = allow
        self._pages = pages or {}

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        path = request.path.rstrip("/") or "/"
        if path in OPEN_PATHS:
            return self._health("verbose" in request.query)
        if not await self._allow(request):
            return web.Response(status=403, text=f"Forbidden: not authorized to get {path}\n")
        if path == "/metrics":
            return web.Response(body=exposition().encode(), headers={"Content-Type": prometheus_text.CONTENT_TYPE})
        if path == "/metrics/slis":
            return web.Response(
                body=self._indicators().encode(), headers={"Content-Type": prometheus_text.CONTENT_TYPE}
            )
        if path in self._pages:
            page = self._pages[path]
            return web.Response(text=page if isinstance(page, str) else page())
        return web.Response(status=404, text="404 page not found\n")

    def _results(self) -> dict[str, bool]:
        return {name: check() for name, check in {**self._checks, **self._more_checks()}.items()}

    def _indicators(self) -> str:
        states = [
            prometheus_text.sample(_STATE, {"name": name, "type": "healthz"}, int(good))
            for name, good in self._results().items()
        ]
        return prometheus_text.page(prometheus_text.family(_STATE, "gauge", states, "The result of a health check."))

    def _health(self, verbose: bool) -> web.Response:
        results = self._results()
        lines = [f"[{'+' if good else '-'}]{name} {'ok' if good else 'failed'}" for name, good in results.items()]
        if not all(results.values()):
            return web.Response(status=500, text="\n".join([*lines, "healthz check failed", ""]))
        return web.Response(text="\n".join([*lines, "healthz check passed", ""]) if verbose else "ok")


def server_context(cert_file: Path, key_file: Path, client_ca_file: Path | None) -> ssl.SSLContext:
    """
    Return a server context for TLS 1.2 or later, with optional client certificates if a client CA is given.

    New connections pick up replaced files. Raises OSError or ssl.SSLError.
    """

    def make() -> ssl.SSLContext:
        context = verifying_context(purpose=ssl.Purpose.CLIENT_AUTH)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.load_cert_chain(cert_file, key_file)
        if client_ca_file is not None:
            context.load_verify_locations(client_ca_file)
            context.verify_mode = ssl.CERT_OPTIONAL
        return context

    return RenewedContext.of(make, [cert_file, key_file, *([client_ca_file] if client_ca_file else [])])


@contextlib.asynccontextmanager
async def serving(server: HealthServer, *, host: str, port: int, context: ssl.SSLContext | None) -> AsyncIterator[int]:
    """Serve for the duration of the block and yield the port. Port 0 picks a free port."""
    runner = web.ServerRunner(web.Server(server.handle, access_log=None), shutdown_timeout=1.0)
    await runner.setup()
    try:
        site = BoundedSite(runner, host, port, ConnectionBudget(), context)
        await site.start()
        yield site.port
    finally:
        await runner.cleanup()
