"""
Resolves the hostnames of load balancers and of members with dynamic DNS, and refreshes them when their TTL expires.

A name can have only one CNAME, so a record that targets several clusters needs IP addresses. The last result is kept
while lookups fail.
"""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, field

import dns.asyncresolver
import dns.exception
import dns.resolver

from cluster.clock import monotonic
from cluster.process.cancellation import propagate_cancellation

log = logging.getLogger(__name__)

MIN_REFRESH, MAX_REFRESH = 5.0, 300.0  # bounds on the refresh interval in seconds, regardless of the TTL
RETRY_SECONDS = 10.0  # seconds before a failed lookup is retried
UNUSED_EXPIRY = 900.0  # seconds after which an unused hostname is dropped
CONCURRENCY = 8
TYPES = ("A", "AAAA")


@dataclass
class _CacheEntry:
    wanted: float
    due: float = 0.0
    addresses: tuple[str, ...] = ()


@dataclass
class Hostnames:
    """A cache of resolved hostnames. Calls `changed` when the addresses of a hostname change."""

    changed: Callable[[], None] = lambda: None
    clock: Callable[[], float] = monotonic
    resolver: dns.asyncresolver.Resolver | None = None
    """None selects the system resolver."""
    _known: dict[str, _CacheEntry] = field(default_factory=dict)
    _wake: asyncio.Event = field(default_factory=asyncio.Event)

    def addresses(self, hostname: str) -> tuple[str, ...]:
        """Return the cached addresses. The first call returns none and schedules a lookup."""
        known = self._known.get(hostname)
        if known is None:
            known = self._known[hostname] = _CacheEntry(self.clock())
            self._wake.set()
        known.wanted = self.clock()
        if known.due <= known.wanted:
            self._wake.set()
        return known.addresses

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            self._wake.clear()
            now = self.clock()
            for name in [name for name, known in self._known.items() if now - known.wanted > UNUSED_EXPIRY]:
                del self._known[name]
            due = [name for name, known in self._known.items() if known.due <= now]
            slots = asyncio.Semaphore(CONCURRENCY)
            has_changed = any(await asyncio.gather(*(self._resolve(name, slots) for name in due)))
            # No name is looked up while nothing changes. Make the users of a name ask before it expires.
            idle = [known for known in self._known.values() if now - known.wanted > UNUSED_EXPIRY / 2]
            if has_changed or (due and idle):
                self.changed()
            waits = [known.due - self.clock() for known in self._known.values()]
            try:
                async with asyncio.timeout(max(0.1, min(waits, default=UNUSED_EXPIRY))):
                    await self._wake.wait()
            except TimeoutError:
                continue

    async def _resolve(self, name: str, slots: asyncio.Semaphore) -> bool:
        """Resolve a hostname and return whether its addresses changed."""
        addresses: list[str] = []
        ttl, failed = MAX_REFRESH, False
        resolver = self.resolver or dns.asyncresolver.get_default_resolver()
        async with slots:
            for rtype in TYPES:
                try:
                    answer = await propagate_cancellation(resolver.resolve(name, rtype, lifetime=5.0))
                except (dns.resolver.NoAnswer, dns.resolver.NXDOMAIN):
                    continue
                except (OSError, dns.exception.DNSException) as error:
                    log.warning("cannot resolve %s: %s", name, error)
                    failed = True
                else:
                    addresses += sorted(rdata.to_text() for rdata in answer)
                    ttl = min(ttl, answer.rrset.ttl if answer.rrset is not None else MIN_REFRESH)
        known = self._known.get(name)
        if known is None:
            return False
        if failed and not addresses:
            known.due = self.clock() + RETRY_SECONDS
            return False
        known.due = self.clock() + (max(ttl, MIN_REFRESH) if addresses else RETRY_SECONDS)
        changed, known.addresses = known.addresses != tuple(addresses), tuple(addresses)
        return changed
