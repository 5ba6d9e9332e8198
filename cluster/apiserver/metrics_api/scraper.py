"""
Scrapes the resource usage of nodes and containers from every kubelet.

Scrapes are frequent while clients request metrics and rare otherwise. An idle cluster therefore costs almost nothing,
but has a first sample when a request arrives.
"""

import asyncio
import logging
import ssl
from collections.abc import Callable, Sequence
from typing import Protocol

import aiohttp

from cluster.apiserver.metrics_api.points import NodePoints, read
from cluster.clock import monotonic, unix_time
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)

PERIOD_SECONDS = 15.0
IDLE_PERIOD_SECONDS = 60.0
ACTIVE_SECONDS = 180.0
"""How long frequent scraping continues after the last request."""
NODE_SECONDS = 10.0
"""The scrape timeout for one node. A slow node does not delay the others."""
REFRESH_WAIT_SECONDS = 3.0
"""How long the first request after an idle period waits for a new scrape."""
_BODY_LIMIT = 32 << 20
_STAGGER_SECONDS = 0.005
"""The delay between starting consecutive scrapes, so that the responses do not all arrive together."""


class Kubelets(Protocol):
    def context(self) -> ssl.SSLContext: ...

    def address_of(self, node_name: str) -> tuple[str, int]:
        """Raises ApiError."""


class Scraper:
    def __init__(self, kubelets: Kubelets, nodes: Callable[[], Sequence[Object]]) -> None:
        self._kubelets = kubelets
        self._nodes = nodes
        self.points: dict[str, NodePoints] = {}
        self._failing: set[str] = set()
        self._last_request = -ACTIVE_SECONDS
        self._began = -IDLE_PERIOD_SECONDS
        self._wanted = asyncio.Event()
        self._done = asyncio.Event()

    async def fresh(self) -> None:
        """Wait until the metrics are from the last period, or until the wait times out."""
        self._last_request = monotonic()
        if self._last_request - self._began < PERIOD_SECONDS + 1:
            return
        self._done.clear()
        self._wanted.set()
        try:
            async with asyncio.timeout(REFRESH_WAIT_SECONDS):
                await self._done.wait()
        except TimeoutError:
            log.debug("some kubelets are slow to respond; serving the available metrics")

    async def run(self) -> None:
        """Scrape until cancelled."""
        async with aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0, keepalive_timeout=2 * IDLE_PERIOD_SECONDS),
            cookie_jar=aiohttp.DummyCookieJar(),
            timeout=aiohttp.ClientTimeout(total=NODE_SECONDS),
        ) as session:
            while True:
                await self._round(session)
                self._done.set()
                while not self._is_due():
                    passed = monotonic() - self._began
                    try:
                        async with asyncio.timeout(PERIOD_SECONDS - passed % PERIOD_SECONDS):
                            await self._wanted.wait()
                    except TimeoutError:
                        continue
                self._wanted.clear()

    def _is_due(self) -> bool:
        """Return whether to scrape now. Idle clusters are scraped rarely, unless a node has no metrics yet."""
        if self._wanted.is_set():
            return True
        now = monotonic()
        if now - self._began < PERIOD_SECONDS:
            return False
        return (
            now - self._last_request < ACTIVE_SECONDS
            or now - self._began >= IDLE_PERIOD_SECONDS
            or self._has_unscraped_node()
        )

    def _has_unscraped_node(self) -> bool:
        tried = {name for name, points in self.points.items() if points.node is not None} | self._failing
        return any(has_kubelet(node) and node["metadata"]["name"] not in tried for node in self._nodes())

    async def _round(self, session: aiohttp.ClientSession) -> None:
        since, self._began = monotonic() - self._began, monotonic()
        names = [node["metadata"]["name"] for node in self._nodes() if has_kubelet(node)]
        for gone in self.points.keys() - set(names):
            del self.points[gone]
        self._failing &= set(names)
        async with asyncio.TaskGroup() as tasks:
            for name in names:
                tasks.create_task(self._scrape(session, name, max(since, PERIOD_SECONDS)))
                await asyncio.sleep(_STAGGER_SECONDS)

    async def _scrape(self, session: aiohttp.ClientSession, name: str, since: float) -> None:
        points = self.points.setdefault(name, NodePoints())
        try:
            host, port = self._kubelets.address_of(name)
            url = f"https://{f'[{host}]' if ':' in host else host}:{port}/metrics/resource"
            async with session.get(url, ssl=self._kubelets.context(), raise_for_status=True) as response:
                points.add(read(await _text(response), unix_time()), since)
        except (ApiError, aiohttp.ClientError, OSError, TimeoutError, ValueError) as error:
            points.clear_usage()
            if name not in self._failing:
                log.warning("cannot scrape resource metrics from node %s: %s", name, str(error) or type(error).__name__)
            self._failing.add(name)
            return
        self._failing.discard(name)


async def _text(response: aiohttp.ClientResponse) -> str:
    """Read the response body. Raises ValueError if it is too large."""
    body = bytearray()
    async for chunk in response.content.iter_chunked(1 << 16):
        body += chunk
        if len(body) > _BODY_LIMIT:
            raise ValueError(f"the response is larger than {_BODY_LIMIT} bytes")
    return body.decode()


def has_kubelet(node: Object) -> bool:
    """Return whether the node reports a kubelet port. A Node object without a machine does not."""
    endpoints = (node.get("status") or {}).get("daemonEndpoints") or {}
    return bool((endpoints.get("kubeletEndpoint") or {}).get("Port"))
