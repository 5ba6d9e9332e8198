"""
Serves /healthz, /livez and /readyz and their individual checks, with upstream's output.

Source: k8s.io/apiserver, pkg/server/healthz.
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence

from aiohttp import web

from cluster import prometheus_text
from cluster.apiserver import responses
from cluster.machinery.go_compat.url_query import Query

Check = Callable[[], Awaitable[str]]
"""Returns an empty string if healthy, otherwise the reason."""
_STATE, _TOTAL = "kubernetes_healthcheck", "kubernetes_healthchecks_total"


async def ping() -> str:
    return ""


class Health:
    """`checks` maps an endpoint (healthz, livez, readyz) to its checks in order."""

    def __init__(self, checks: Mapping[str, Mapping[str, Check]]) -> None:
        self._checks = checks
        self._results: Counter[tuple[str, str, str]] = Counter()
        """The number of results by endpoint, check and status."""

    async def indicators(self) -> str:
        """Run all checks and return the /metrics/slis page."""
        states = []
        for endpoint, checks in self._checks.items():
            for name in checks:
                healthy = not await self._run(endpoint, name)
                states.append(prometheus_text.sample(_STATE, {"name": name, "type": endpoint}, int(healthy)))
        totals = [
            prometheus_text.sample(_TOTAL, {"name": name, "status": status, "type": endpoint}, count)
            for (endpoint, name, status), count in sorted(self._results.items())
        ]
        return prometheus_text.page(
            [
                *prometheus_text.family(_STATE, "gauge", states, "The result of a health check."),
                *prometheus_text.family(_TOTAL, "counter", totals, "The number of results of a health check."),
            ]
        )

    async def _run(self, endpoint: str, name: str) -> str:
        failure = await self._checks[endpoint][name]()
        self._results[endpoint, name, "error" if failure else "success"] += 1
        return failure

    async def serve(self, path: str, query: Query) -> web.Response | None:
        """Serve a health endpoint, or return None for any other path."""
        endpoint, _, name = path.strip("/").partition("/")
        checks = self._checks.get(endpoint)
        if checks is None:
            return None
        if name:
            if name not in checks:
                return None
            failure = await self._run(endpoint, name)
            return responses.text(
                "ok" if not failure else f"internal server error: {failure}\n", 200 if not failure else 500
            )
        return await self._run_all_checks(endpoint, checks, query.texts("exclude"), verbose="verbose" in query)

    async def _run_all_checks(
        self, endpoint: str, checks: Mapping[str, Check], excluded: Sequence[str], *, verbose: bool
    ) -> web.Response:
        lines, failed = [], False
        for name in checks:
            if name in excluded:
                lines.append(f"[+]{name} excluded: ok")
                continue
            failure = await self._run(endpoint, name)
            failed = failed or bool(failure)
            lines.append(f"[-]{name} failed: reason withheld" if failure else f"[+]{name} ok")
        unknown = sorted({name for name in excluded if name not in checks})
        if unknown:
            shown = ",".join(f'"{name}"' for name in unknown)
            lines.append(f"warn: some health checks cannot be excluded: no matches for {shown}")
        if failed:
            return responses.text("\n".join([*lines, f"{endpoint} check failed", ""]), 500)
        if verbose:
            return responses.text("\n".join([*lines, f"{endpoint} check passed", ""]))
        return responses.text("ok")
