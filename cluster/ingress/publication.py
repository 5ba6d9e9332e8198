"""
Decide when a new Ingress gets its address: once the HAProxy of every ready node has its routes.

Each HAProxy reports the revision of the Ingresses that it serves in the response to a request for REVISION_HOST. The
leader asks the nodes directly, because a report through the API would make every node watch the writes of all others.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence

import aiohttp
from yarl import URL

from cluster.api.ingress_names import ready_http_ports
from cluster.ingress.routes import REVISION_HOST, Endpoint, Revision
from cluster.machinery.objects import Object

log = logging.getLogger(__name__)

POLL_INTERVAL = 0.2  # seconds
MAX_WAIT = 30.0
"""Seconds after which an address is published even if a node is still behind."""
REQUEST_TIMEOUT = 2.0  # seconds
CONCURRENCY = 64

Ask = Callable[[Sequence[Endpoint]], Awaitable[list[Revision | None]]]


def revision_of(ingresses: Iterable[Object], classes: Iterable[Object]) -> Revision:
    """Return the newest resource versions. An informer that has seen them has seen all earlier changes too."""
    return Revision(_newest(ingresses), _newest(classes))


def _newest(objects: Iterable[Object]) -> int:
    return max((int(obj["metadata"]["resourceVersion"]) for obj in objects), default=0)


def ready_proxies(slices: Iterable[Object]) -> set[Endpoint]:
    return {Endpoint(*proxy) for proxy in ready_http_ports(slices)}


async def served_revisions(proxies: Sequence[Endpoint]) -> list[Revision | None]:
    """Return the revision of each HAProxy, or None if it is unreachable or belongs to a release that reports none."""
    turn = asyncio.Semaphore(CONCURRENCY)

    async def ask(proxy: Endpoint) -> Revision | None:
        url = URL.build(scheme="http", host=proxy.address, port=proxy.port)
        try:
            async with turn, session.get(url, headers={"Host": REVISION_HOST}, allow_redirects=False) as response:
                return Revision.parse(response.headers.get("X-Revision", ""))
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError, ValueError) as error:
            log.debug("the HAProxy on %s reports no revision: %r", proxy.address, error)
            return None
        except (aiohttp.ClientError, TimeoutError):
            return Revision()  # it accepts connections, so it is busy or reloading

    timeout = aiohttp.ClientTimeout(REQUEST_TIMEOUT, sock_connect=REQUEST_TIMEOUT / 2)
    async with aiohttp.ClientSession(timeout=timeout) as session:
        return await asyncio.gather(*map(ask, proxies))


class AddressPublication:
    """Tracks the Ingresses that are waiting for their first address."""

    def __init__(self, ask: Ask = served_revisions) -> None:
        self._ask = ask
        self.is_waiting = False
        """Whether the last call of `served` held back an Ingress."""
        self._waiting: dict[str, tuple[float, Revision]] = {}
        """UID -> when the Ingress was first seen without an address, and the revision that includes it."""

    async def served(
        self, ingresses: Iterable[Object], classes: Collection[Object], proxies: Collection[Endpoint]
    ) -> set[str]:
        """Return the UIDs of those of the Ingresses that all proxies serve."""
        now = asyncio.get_running_loop().time()
        self._waiting = {
            ingress["metadata"]["uid"]: self._waiting.get(ingress["metadata"]["uid"])
            or (now, revision_of([ingress], classes))
            for ingress in ingresses
        }
        if not self._waiting or not proxies:
            self._waiting, self.is_waiting = {}, False
            return set()
        queried = sorted(proxies)
        served = dict(zip(queried, await self._ask(queried), strict=True))
        self.is_waiting, ready = False, set()
        for uid, (since, needed) in self._waiting.items():
            behind = next(
                (proxy for proxy, revisions in served.items() if revisions and not revisions.includes(needed)), None
            )
            if behind and now - since < MAX_WAIT:
                self.is_waiting = True
                continue
            ready.add(uid)
            if behind:
                log.warning(
                    "publishing an address although %s has no routes for it after %g s", behind.address, MAX_WAIT
                )
        return ready
