"""
Monitors one extension API server: checks its availability and fetches its discovery and OpenAPI documents.

Every apiserver does this independently, and all of them route by the APIService's Available condition.
Source: k8s.io/kube-aggregator, pkg/controllers/status/remote and pkg/apiserver/handler_discovery.go.
"""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Mapping

import aiohttp
from aiohttp import web

from cluster import prometheus_text
from cluster.api import resources
from cluster.apiserver.aggregation import documents
from cluster.apiserver.aggregation.api_services import (
    API_SERVICES,
    PASSED,
    Availability,
    Backend,
    availability_from_endpoints,
    group_version,
    with_availability,
)
from cluster.apiserver.aggregation.remote import CannotConnectError, Remote, RemoteResponse
from cluster.apiserver.discovery.api_groups import AggregatedGroupVersion
from cluster.apiserver.flags.options import Options
from cluster.apiserver.registry.registry import Registry
from cluster.apiserver.requests import UserInfo
from cluster.apiserver.router import Route
from cluster.apiserver.webhooks.service_resolver import CannotRouteError, ServiceResolver
from cluster.clock import utc_now
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from cluster.net.connection_errors import why
from cluster.store.backend import StoreError
from cluster.store.watch_cache import Change
from cluster.waiting import Backoff

log = logging.getLogger(__name__)

_CHECK_SECONDS = 30.0
_INITIAL_BACKOFF = 0.2
_ATTEMPTS = 5
"""The number of concurrent probes, possibly to different endpoints. One success is enough."""
_REFRESH_EVERY = 2
"""Discovery is refreshed once in this many checks: about once a minute."""
_ERRORS = (ApiError, CannotRouteError, CannotConnectError, aiohttp.ClientError, TimeoutError, OSError)


class ExtensionServer:
    def __init__(
        self,
        api_service: Object,
        backend: Backend,
        options: Options,
        resolver: ServiceResolver,
        registry: Registry,
        gauges: dict[str, float],
    ) -> None:
        self.name: str = api_service["metadata"]["name"]
        self.group, self.version = group_version(api_service)
        self.remote = Remote(backend, options, resolver)
        self._registry = registry
        self._gauges = gauges
        self._gauge = prometheus_text.series("aggregator_unavailable_apiservice", {"name": self.name})
        self._service_name = backend.service.encode()
        self._work = asyncio.Event()
        self._priorities = 0, 0
        self._resources: tuple[Object, ...] | None = None
        self._current = False
        self.openapi_index: Object = {}
        """The server's entry in /openapi/v3."""
        self.openapi_part = b""
        """The server's part of /openapi/v2."""
        self._openapi_etag = ""

    @property
    def served(self) -> AggregatedGroupVersion:
        """The server's part of discovery."""
        return AggregatedGroupVersion(self.group, self.version, *self._priorities, self._resources, self._current)

    async def serve(self, request: web.BaseRequest, route: Route, user: UserInfo) -> web.StreamResponse:
        return await self.remote.serve(request, route, user)

    def update(self, api_service: Object) -> None:
        """Update the priorities from the current APIService."""
        spec = api_service["spec"]
        self._priorities = spec.get("groupPriorityMinimum") or 0, spec.get("versionPriority") or 0

    async def close(self) -> None:
        self._gauges.pop(self._gauge, None)
        await self.remote.close()

    async def run(self) -> None:
        """Check the server until cancelled: periodically, soon after a failure, and when its Service changes."""
        with contextlib.ExitStack() as stack:
            for resource in (resources.SERVICES, resources.ENDPOINT_SLICES):
                stack.callback(self._registry.kind(resource).cache.subscribe(self._on_change, self._work.set))
            rounds, backoff = 0, Backoff(_INITIAL_BACKOFF, _CHECK_SECONDS)
            while True:
                self._work.clear()
                try:
                    good = await self._check(refresh=rounds % _REFRESH_EVERY == 0)
                except Exception:
                    # A malformed response from the extension API server must not crash the apiserver.
                    log.exception("cannot check APIService %s", self.name)
                    good = False
                if good:
                    backoff.reset()
                    wait, rounds = _CHECK_SECONDS, rounds + 1
                else:
                    wait, rounds = backoff.fail(), 0
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(wait):
                        await self._work.wait()

    async def _check(self, *, refresh: bool) -> bool:
        """Run one check. Return whether the server is available and its condition is up to date."""
        availability = await self._availability()
        self._gauges[self._gauge] = float(not availability.passed)
        updated = await self._update_condition(availability)
        if not updated or not availability.passed:
            self._current = False
            return False
        if refresh:
            await self._refresh()
        return True

    def _on_change(self, change: Change) -> None:
        backend, entry = self.remote.backend, change.entry
        if entry.namespace == backend.namespace and self._service_name in entry.metadata_bytes:
            self._work.set()

    # Availability.

    async def _availability(self) -> Availability:
        backend = self.remote.backend
        service = self._registry.get(resources.SERVICES, backend.namespace, backend.service)
        slices = [
            part
            for part in self._registry.list(resources.ENDPOINT_SLICES, backend.namespace)
            if (part["metadata"].get("labels") or {}).get("kubernetes.io/service-name") == backend.service
        ]
        unavailable = availability_from_endpoints(backend, service, slices)
        return unavailable or await self._probe_discovery()

    async def _probe_discovery(self) -> Availability:
        attempts = [asyncio.create_task(self._attempt()) for _ in range(_ATTEMPTS)]
        text = ""
        try:
            for attempt in asyncio.as_completed(attempts):
                text = await attempt
                if not text:
                    return PASSED
        finally:
            for task in attempts:
                task.cancel()
            await asyncio.gather(*attempts, return_exceptions=True)
        return Availability("False", "FailedDiscoveryCheck", text)

    async def _attempt(self) -> str:
        """Probe the discovery endpoint once. Return an error message, or an empty string on success."""
        path = f"/apis/{self.group}/{self.version}" if self.group else f"/api/{self.version}"
        try:
            target = await self.remote.target(path, checked=False)
        except _ERRORS as error:
            return str(error)
        url = f"https://{target.authority}{path}"
        try:
            status, _, _ = await self.remote.get(path, {"Accept": "application/json"}, target)
        except _ERRORS as error:
            return f'failing or missing response from {url}: Get "{url}": {why(error, target.authority)}'
        if 200 <= status < 300:
            return ""
        return f"failing or missing response from {url}: bad status from {url}: {status}"

    async def _update_condition(self, availability: Availability) -> bool:
        """Update the Available condition if it changed. Return False if the update must be retried."""
        present = self._registry.get(API_SERVICES, "", self.name)
        changed = with_availability(present, availability, utc_now()) if present else None
        if changed is None:
            return True
        try:
            await self._registry.update(API_SERVICES, changed, "status")
        except (Conflict, NotFound):
            return False  # another apiserver wrote the condition, or the object is changing
        except (ApiError, StoreError, TimeoutError) as error:
            log.warning("cannot set the condition of APIService %s to %s: %s", self.name, availability.reason, error)
            return False
        if not availability.passed:
            log.warning("APIService %s is not available: %s", self.name, availability.message)
        return True

    # Discovery and OpenAPI.

    async def _refresh(self) -> None:
        self._current = await self._try_fetch(self._fetch_resources(), "discovery")
        await self._try_fetch(self._fetch_openapi(), "OpenAPI documents")

    async def _try_fetch(self, fetch: Awaitable[None], description: str) -> bool:
        try:
            await fetch
        except _ERRORS as error:
            log.warning("cannot fetch %s from APIService %s: %s", description, self.name, error)
            return False
        return True

    async def _fetch_resources(self) -> None:
        """Fetch aggregated discovery, falling back to legacy discovery."""
        served = None
        status, _, body = await self._get("/apis", documents.AGGREGATED_ACCEPT)
        if status == 200:
            served = documents.resources_of(body, self.group, self.version)
        if served is None:
            path = f"/apis/{self.group}/{self.version}" if self.group else f"/api/{self.version}"
            status, _, body = await self._get(path, "application/json")
            served = documents.resources_of_list(body, self.group, self.version) if status == 200 else None
        if served is None:
            raise CannotConnectError(f"the server returned {status} without a resource list")
        self._resources = served

    async def _fetch_openapi(self) -> None:
        """Fetch the OpenAPI documents. They are optional, because kubectl works without them."""
        status, _, body = await self._get("/openapi/v3", "application/json")
        self.openapi_index = documents.index_entries(body, self.group, self.version) if status == 200 else {}
        headers = {"If-None-Match": self._openapi_etag} if self._openapi_etag else {}
        status, response_headers, body = await self._get("/openapi/v2", "application/json", headers)
        if status != 304:
            self.openapi_part = documents.version_2_part(body, self.group, self.version) if status == 200 else b""
            self._openapi_etag = response_headers.get("ETag", "")

    async def _get(self, path: str, accept: str, more: Mapping[str, str] | None = None) -> RemoteResponse:
        return await self.remote.get(path, {"Accept": accept, **(more or {})}, await self.remote.target(path))
