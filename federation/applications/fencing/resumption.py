"""
Decides whether a member's sync may confirm a lease again after a pause in which the application could have left.

A store that was restored can have a grant from before a failover. Only the bucket then knows that the term is over.
"""

import asyncio
import logging
import math
from collections.abc import Iterable
from dataclasses import dataclass

from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.leases.fences import Fence
from cluster.data.leases.witness import objects_of
from cluster.data.repositories.bucket import BucketError
from cluster.machinery.objects import Key
from federation.applications.fencing.term_bucket import has_successor

log = logging.getLogger(__name__)

QUICK_SECONDS = 3.0
"""How long confirmations are more frequent after a check was requested."""


@dataclass(slots=True)
class _Lease:
    allowed: float = -math.inf
    """When it was last allowed. No failover ends sooner than one lease after that."""
    doubted: Fence | None = None
    """The fence that waits for a check."""
    ended_term: str = ""
    """The term whose successor was found. An error of the bucket does not make it valid again."""


class Resumption:
    """Call `keep_only` before each round of confirmations, and `check` whenever `is_due` is set."""

    def __init__(self, member: ApiClient) -> None:
        self._member, self.is_due = member, asyncio.Event()
        self._leases: dict[Key, _Lease] = {}
        self._asked = -math.inf

    @property
    def is_waiting(self) -> bool:
        """Whether the first confirmations after a check are due. They come faster, because the Pods may be paused."""
        return monotonic() < self._asked + QUICK_SECONDS

    def keep_only(self, granted: Iterable[Key]) -> None:
        self._leases = {key: self._leases.get(key) or _Lease() for key in granted}

    def begin(self, key: Key) -> None:
        """Allow confirmations without a check, for the duration of one lease from now."""
        self._leases[key].allowed = monotonic()

    def allows(self, fence: Fence) -> bool:
        """Return whether the fence's term may be confirmed now. If not, ask for a check."""
        lease, now = self._leases[fence.key], monotonic()
        if now < lease.allowed + fence.timers.lease:
            lease.allowed, lease.doubted = now, None
            return True
        lease.doubted = fence
        if lease.ended_term != fence.term:
            self._asked = now
        self.is_due.set()
        return False

    async def check(self) -> None:
        """Check the doubted leases concurrently, so that the timeouts of the requests overlap. Raises ApiError."""
        await asyncio.gather(*(self._check(lease, lease.doubted) for lease in self._leases.values() if lease.doubted))

    async def _check(self, lease: _Lease, fence: Fence) -> None:
        """Allow the lease unless its term is known to have a successor. An outage of the bucket alone stops nothing."""
        try:
            has_ended = await has_successor(await objects_of(self._member, fence))
        except BucketError as error:
            log.warning("cannot check whether %s has changed sites: %s", fence.key, error)
            has_ended = lease.ended_term == fence.term
        lease.doubted = None
        if not has_ended:
            lease.allowed, lease.ended_term = monotonic(), ""
        elif lease.ended_term != fence.term:
            log.warning("not confirming the lease of %s, which has changed sites since term %s", fence.key, fence.term)
            lease.ended_term = fence.term
