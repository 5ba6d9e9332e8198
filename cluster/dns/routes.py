"""
Select the resolvers for a name: those of its stub domain, otherwise the default ones.

Zones can change at runtime. An unchanged zone keeps its cache.
"""

import asyncio
import logging
from collections.abc import Iterable, Sequence

from cluster.dns.forwarding import Forwarder, Reply
from cluster.dns.names import ROOT, is_below

log = logging.getLogger(__name__)


class Routes:
    """Dispatches to one Forwarder per zone. `own` is this server's address, excluded to prevent loops."""

    def __init__(self, default: Sequence[tuple[str, int]], own: str = "") -> None:
        self._own = own
        self._default = tuple(default)
        self._by_zone: dict[bytes, Forwarder] = {ROOT: Forwarder(self._default)}
        self._configured: dict[bytes, tuple[tuple[str, int], ...]] = {}
        self._closing: set[asyncio.Task[None]] = set()

    def set_default(self, resolvers: Sequence[tuple[str, int]]) -> None:
        """Set the host's resolvers."""
        if tuple(resolvers) != self._default:
            log.info("the host's name servers are now %s", ", ".join(address for address, _ in resolvers))
            self._default = tuple(resolvers)
            self._rebuild()

    def set_zones(
        self, zones: Iterable[tuple[bytes, Sequence[tuple[str, int]]]], upstream: Sequence[tuple[str, int]] = ()
    ) -> None:
        """Set the resolvers of each zone (in wire format). Other names go to `upstream` if it is not empty."""
        self._configured = {ROOT: tuple(upstream)} if upstream else {}
        self._configured |= {zone: tuple(servers) for zone, servers in zones}
        self._rebuild()

    def _rebuild(self) -> None:
        wanted = {ROOT: self._default, **self._configured}
        old, self._by_zone = self._by_zone, {}
        for zone, servers in sorted(wanted.items(), key=lambda item: -len(item[0])):  # longest match first
            resolvers = tuple(server for server in servers if server != (self._own, 53))
            held = old.get(zone)
            if held is not None and held.resolvers == resolvers:
                self._by_zone[zone] = old.pop(zone)
            else:
                self._by_zone[zone] = Forwarder(resolvers)
        for forwarder in old.values():
            task = asyncio.create_task(forwarder.finish())
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)

    def _for(self, key: bytes) -> Forwarder:
        name = key[:-4]
        return next(forwarder for zone, forwarder in self._by_zone.items() if zone == ROOT or is_below(name, zone))

    def cached(self, key: bytes) -> tuple[Reply, int] | None:
        """See Forwarder."""
        return self._for(key).cached(key)

    async def resolve(self, key: bytes) -> tuple[Reply, int] | None:
        """See Forwarder."""
        return await self._for(key).resolve(key)

    async def close(self) -> None:
        await asyncio.gather(*(forwarder.close() for forwarder in self._by_zone.values()), *self._closing)
