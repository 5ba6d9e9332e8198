"""
Decides whether a member's sync may confirm a lease again after a pause in which the application could have left.

A store that was restored can have a grant from before a failover. Only the bucket then knows that the term is over.
"""

import asyncio
import logging
import math

from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.leases import trial
from cluster.data.leases.fences import Fence
from cluster.data.leases.witness import REVOCATION, objects_of
from cluster.data.repositories.bucket import BucketError
from cluster.machinery.objects import Key

log = logging.getLogger(__name__)

QUICK_SECONDS = 3.0
"""How long confirmations are more frequent after a check was requested."""


class Resumption:
    """Call `check` whenever `is_due` is set."""

    def __init__(self, member: ApiClient) -> None:
        self._member, self.is_due = member, asyncio.Event()
        self._allowed: dict[Key, float] = {}
        """When each lease was last allowed. No failover ends sooner than one lease after that."""
        self._doubted: dict[Key, Fence] = {}
        self._asked = -math.inf
        self._revoked: dict[Key, str] = {}
        """The terms whose revocation was found. An error of the bucket does not make them valid again."""

    @property
    def is_waiting(self) -> bool:
        """Whether the first confirmations after a check are due. They come faster, because the Pods may be paused."""
        return monotonic() < self._asked + QUICK_SECONDS

    def begin(self, key: Key) -> None:
        """Allow confirmations without a check, for the duration of one lease from now."""
        self._allowed[key] = monotonic()

    def allows(self, fence: Fence) -> bool:
        """Return whether the fence's term may be confirmed now. If not, ask for a check."""
        if monotonic() < self._allowed.get(fence.key, -math.inf) + fence.timers.lease:
            self.begin(fence.key)
            return True
        self._doubted[fence.key] = fence
        self._asked = self._asked if self._revoked.get(fence.key) == fence.term else monotonic()
        self.is_due.set()
        return False

    async def check(self) -> None:
        """Read the revocations concurrently, so that the timeouts of the requests overlap. Raises ApiError."""
        doubted, self._doubted = self._doubted, {}
        await asyncio.gather(*map(self._check, doubted.values()))

    async def _check(self, fence: Fence) -> None:
        """Allow the lease unless its term is known to be revoked. An outage of the bucket alone must stop nothing."""
        try:
            objects = await objects_of(self._member, fence)
            is_revoked = await trial.request(objects, "GET", REVOCATION) is not None
        except BucketError as error:
            log.warning("cannot look for a revocation of the lease of %s: %s", fence.key, error)
            is_revoked = self._revoked.get(fence.key) == fence.term
        if not is_revoked:
            self._revoked.pop(fence.key, None)
            self.begin(fence.key)
        elif self._revoked.get(fence.key) != fence.term:
            log.warning("not confirming the lease of %s, because its term %s is revoked", fence.key, fence.term)
            self._revoked[fence.key] = fence.term
