"""Serves the non-resource URLs: version, health, metrics, discovery, OpenAPI and service account issuer discovery."""

import asyncio
import contextlib
import hashlib
import json
import platform
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import timedelta
from email.utils import format_datetime
from typing import TYPE_CHECKING, Any

from aiohttp import web

from cluster import prometheus_text
from cluster.api import versions
from cluster.apiserver import responses
from cluster.apiserver.aggregation.aggregator import Aggregator
from cluster.apiserver.custom_resources.serving import CustomResources
from cluster.apiserver.limits import threads
from cluster.apiserver.monitoring import custom_metrics
from cluster.apiserver.monitoring.pages import PrometheusPages
from cluster.apiserver.negotiation import negotiate
from cluster.apiserver.non_resource.health import Health
from cluster.apiserver.non_resource.metrics import RequestMetrics
from cluster.apiserver.profile import Pages
from cluster.apiserver.requests import UserInfo
from cluster.apiserver.router import Route
from cluster.clock import utc_now
from cluster.machinery.status_errors import method_not_allowed
from cluster.store.backend import StoreError
from cluster.version import VERSION, VERSION_FIELD

if TYPE_CHECKING:
    from cluster.apiserver.aggregation.merged import MergedDiscovery, MergedOpenApi
    from cluster.apiserver.discovery.api_groups import Document
    from cluster.apiserver.discovery.swagger import Swagger

_CATCH_UP_SECONDS = 1.0
_VERSION_2 = "OpenAPI v2"


def _version_page() -> dict[str, str]:
    major, minor = versions.served().split(".")
    return {
        "major": major,
        "minor": minor,
        "emulationMajor": major,
        "emulationMinor": minor,
        "minCompatibilityMajor": major,
        "minCompatibilityMinor": str(int(minor) - 1),
        "gitVersion": f"v{versions.full_version()}",
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": f"python{platform.python_version()}",
        "compiler": "cpython",
        "platform": "linux/amd64",
        VERSION_FIELD: VERSION,
    }


class NonResourceHandler:
    def __init__(
        self,
        health: Health,
        metrics: RequestMetrics,
        token_pages: Mapping[str, bytes],
        advertised: str,
        custom: CustomResources,
        aggregator: Aggregator,
        prometheus: PrometheusPages | None = None,
        more: Sequence[Pages] = (),
    ) -> None:
        self._more = more
        self._aggregator = aggregator
        self._prometheus = prometheus
        self._merged: tuple[MergedDiscovery, MergedOpenApi] | None = None
        self._protobuf: tuple[str, list[bytes]] = "", []
        """The ETag and pieces of the most recent protobuf document."""
        self._custom = custom
        self._advertised = advertised
        """The host:port that discovery reports."""
        self._health = health
        self._metrics = metrics
        self._token_pages = token_pages
        """/.well-known/openid-configuration and its key set."""
        self.metrics_pages: Mapping[str, Callable[[], Awaitable[str]]] = {
            "/metrics": self._render_metrics,
            "/metrics/slis": health.indicators,
        }
        """The functions that render each page of metrics. A worker process replaces them with sums."""
        self.catch_up: Callable[[], Awaitable[object]] | None = None
        """Set in a worker process, whose clients may have seen a new CRD through another worker."""

    async def _render_metrics(self) -> str:
        return self._metrics.render()

    async def serve(self, request: web.BaseRequest, route: Route, user: UserInfo) -> web.StreamResponse:
        path = route.path.rstrip("/") or "/"
        if self._prometheus is not None and self._prometheus.serves(path):
            return await self._prometheus.serve(request, route)
        for pages in self._more:
            if pages.serves(path):
                return await pages.serve(request, route)
        response = await self._health.serve(path, route.query)  # for any method: HAProxy checks with OPTIONS
        if response is not None:
            return response
        if route.method not in ("GET", "HEAD"):
            if path in ("/version", "/api", "/apis"):
                raise method_not_allowed()
            return responses.no_such_page(path)
        if path == "/version":
            return responses.body(json.dumps(_version_page(), indent=2).encode())
        if path in self._token_pages:
            return _token_page(request, path, self._token_pages[path])
        if path in self.metrics_pages:
            text = await self.metrics_pages[path]()
            metrics = responses.body(text.encode(), content_type=prometheus_text.CONTENT_TYPE)
            await responses.compress(metrics, request, threshold=0)
            return metrics
        if self.catch_up is not None and path.startswith(("/apis", "/openapi")):
            with contextlib.suppress(StoreError, TimeoutError):  # discovery also works without etcd
                async with asyncio.timeout(_CATCH_UP_SECONDS):
                    await self.catch_up()
        if path.startswith("/openapi"):
            return await self._openapi(request, path, route.query.text("hash"))
        if path == "/" or path.startswith("/api"):
            return self._discovery(request, path)
        return responses.page_not_found()

    def _discovery(self, request: web.BaseRequest, path: str) -> web.StreamResponse:
        # Imported lazily to keep startup fast.
        from cluster.apiserver.discovery import api_groups

        accept = request.headers.get("Accept", "")
        # Aggregated discovery has no protobuf form here. Clients that ask for one decode the legacy JSON instead.
        if not api_groups.wants_aggregated(accept) and "protobuf" not in accept:
            negotiate(accept, available="application/json, application/yaml")
        aggregated = [server.served for server in self._aggregator.remote.values()]
        if self._prometheus is not None:
            taken = {server.group for server in aggregated}
            aggregated += [
                # Every series is a resource in these groups. The list would be long, and clients do not use it.
                api_groups.AggregatedGroupVersion(
                    group, version, *custom_metrics.PRIORITIES, resources=(), current=True
                )
                for group, version in custom_metrics.VERSIONS.items()
                if group not in taken
            ]
        # The documents of a CRD's group are built alone, so that their cost does not depend on the other CRDs.
        served = self._custom.resources_in(path.split("/")[2]) if path.startswith("/apis/") else ()
        if served:
            merged = api_groups.Discovery(served, self._advertised, aggregated)
        else:
            served = self._custom.resources
            merged = self._merge()[0].get(served, self._advertised, tuple(aggregated))
        page = api_groups.serve(path, accept, served, self._advertised, merged)
        return responses.no_such_page(path) if page is None else _page(request, page)

    async def _openapi(self, request: web.BaseRequest, path: str, wanted_hash: str) -> web.StreamResponse:
        from cluster.apiserver.discovery import openapi, openapi_protobuf, swagger

        accept = request.headers.get("Accept", "")
        own, served = self._custom.openapi, self._custom.resources
        as_protobuf = path == "/openapi/v2" and "protobuf" in accept and openapi_protobuf.is_wanted(accept)
        others = list(self._aggregator.remote.values())
        merged = self._merge()[1] if others else None

        def build() -> "Document | Swagger | None":
            built = openapi.serve(path, "" if as_protobuf else accept, served, own)
            if built is not None and merged is not None:
                if path == "/openapi/v3":
                    built = merged.index(own, served, others)
                elif path == "/openapi/v2":
                    built = merged.version_2(own, served, others)
            return built

        # The v2 document contains all CRDs and takes long to build, so v3 documents do not queue behind it.
        document = await threads.run(_VERSION_2 if path == "/openapi/v2" else "OpenAPI v3", build)
        if isinstance(document, swagger.Swagger):
            return await self._swagger(request, document, as_protobuf=as_protobuf)
        response = _page(request, document)
        if document is None or not wanted_hash:
            return response
        if f'"{wanted_hash}"' != document.etag:
            # The hash is from another server or is outdated, so redirect to the current document.
            return web.Response(status=301, headers={"Location": f"{path}?hash={document.etag.strip(chr(34))}"})
        response.headers["Cache-Control"] = "public, immutable"
        year = utc_now() + timedelta(days=365)
        response.headers["Expires"] = format_datetime(year, usegmt=True)
        return response

    async def _swagger(self, request: web.BaseRequest, document: "Swagger", *, as_protobuf: bool) -> web.Response:
        from cluster.apiserver.discovery import openapi_protobuf

        etag = await threads.run(_VERSION_2, lambda: document.etag)
        headers = {"Vary": "Accept", "ETag": f'{etag[:-1]}-protobuf"' if as_protobuf else etag}
        if request.headers.get("If-None-Match") == headers["ETag"]:
            return web.Response(status=304, headers=headers)
        if not as_protobuf:
            return responses.streamed(document.chunks(), headers=headers)

        def pieces() -> list[bytes]:
            if self._protobuf[0] != etag:
                self._protobuf = etag, openapi_protobuf.encode(document)
            return self._protobuf[1]

        content = await threads.run(_VERSION_2, pieces)
        return responses.streamed(content, headers=headers, content_type=openapi_protobuf.CONTENT_TYPE)

    def _merge(self) -> "tuple[MergedDiscovery, MergedOpenApi]":
        if self._merged is None:
            from cluster.apiserver.aggregation.merged import MergedDiscovery, MergedOpenApi

            self._merged = MergedDiscovery(), MergedOpenApi()
        return self._merged


def _page(request: web.BaseRequest, document: Any) -> web.StreamResponse:
    """Return the document with its ETag, or 304 if the client has it cached."""
    if document is None:
        return responses.page_not_found()
    headers = {"Vary": "Accept"}
    if document.etag:
        headers["ETag"] = document.etag
        if request.headers.get("If-None-Match") == document.etag:
            return web.Response(status=304, headers=headers)
    return responses.body(document.body, headers=headers, content_type=document.content_type)


def _token_page(request: web.BaseRequest, path: str, data: bytes) -> web.StreamResponse:
    """Return an issuer discovery document, which clients can cache and revalidate."""
    tag = f'"{hashlib.sha256(data).hexdigest()[:32]}"'
    headers = {"Cache-Control": "public, max-age=3600", "ETag": tag}
    if tag in request.headers.get("If-None-Match", ""):
        return web.Response(status=304, headers=headers)
    kind = "application/jwk-set+json" if path.endswith("jwks") else responses.JSON
    return responses.body(data, headers=headers, content_type=kind)
