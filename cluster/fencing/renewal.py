"""
Renews a lease in the bucket.

The nodes with a lease share their writes: one that sees the lease object change need not write it. So the number of
writes does not grow with the number of nodes. Cloudflare R2 accepts only one a second.
"""

import math
import random
import secrets
from collections.abc import Callable
from http import HTTPStatus

from cluster.earlier_releases import for_releases_until
from cluster.fencing import bucket
from cluster.fencing.bucket import BucketError
from cluster.fencing.fences import Witness
from cluster.fencing.lease import Lease
from cluster.fencing.witness import FIXED_LEASE, LEASE_BYTES

RETRY_SECONDS = 1.0
TRIAL_SECONDS, RETRIAL_SECONDS, WRITE_TRIAL_SECONDS = 300.0, 15.0, 3600.0
"""Seconds between requests that only test the bucket: after a success, after a failure, and with a write."""
THROTTLED_SECONDS = 120.0
"""How long a bucket may ask for fewer requests before that counts as an error."""


@for_releases_until("0.3.0")
def _cannot_read_lease(witness: Witness) -> bool:
    return not witness.get_lease


class Renewal:
    """The requests of one node in one term. All intervals vary by chance, so that the nodes drift apart."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self.error = ""
        """Why the last attempt failed."""
        self._seen: tuple[bytes | None, float] | None = None
        """The lease object, and the start of the last request that returned it."""
        self._next_renewal = self._next_trial = self._next_write_trial = -math.inf
        self._failing_since = math.inf
        self._needs_digest = False

    def is_due(self, lease: Lease) -> bool:
        now = self._clock()
        return lease.is_valid(now) and now >= (self._next_renewal if lease.needs_bucket(now) else self._next_trial)

    async def renew(self, lease: Lease) -> None:
        """Extend the lease, or set `error`."""
        began = self._clock()
        try:
            await self._renew(lease, lease.fence.witness)
        except BucketError as error:
            self._failing_since = min(self._failing_since, began)
            if not error.is_throttled or began >= self._failing_since + THROTTLED_SECONDS:
                self.error = str(error)
            pauses = RETRY_SECONDS, RETRIAL_SECONDS
        else:
            self.error, self._failing_since, pauses = "", math.inf, (lease.fence.timers.bucket_read, TRIAL_SECONDS)
        self._next_renewal, self._next_trial = (began + pause * random.uniform(0.75, 1.25) for pause in pauses)  # noqa: S311

    async def _renew(self, lease: Lease, witness: Witness) -> None:
        is_trial = not lease.needs_bucket(self._clock())
        written = await self._read(witness)
        now, timers = self._clock(), lease.fence.timers
        is_old = max(written, (lease.deadline or 0.0) - timers.lease) <= now - timers.bucket_write
        if now >= self._next_write_trial if is_trial else is_old:
            self._next_write_trial = -math.inf
            await self.write(witness)
            written, self._next_write_trial = now, now + WRITE_TRIAL_SECONDS
        if is_trial or not lease.is_valid(written + timers.lease):
            await self.require_no_revocation(witness)
            lease.record_bucket_renewal(written, self._clock())

    async def _read(self, witness: Witness) -> float:
        """Return a time after which any node has written the lease object."""
        if _cannot_read_lease(witness):
            return -math.inf
        requested, content = self._clock(), await bucket.request("GET", witness.get_lease, witness.ca)
        before, self._seen = self._seen, (content, requested)
        return before[1] if before is not None and content not in (before[0], None) else -math.inf

    async def write(self, witness: Witness) -> None:
        """
        Change the lease object. Raises BucketError.

        A bucket with Object Lock needs a signed digest, and so a fixed content. Then only the version shows the write.
        """
        if self._needs_digest and witness.put_fixed_lease:
            self._needs_digest = False  # unless it works
            if not await bucket.request("PUT", witness.put_fixed_lease, witness.ca, FIXED_LEASE):
                raise BucketError("the bucket rejects uploads without Content-MD5, but does not keep versions")
            self._needs_digest = True
            return
        try:
            await bucket.request("PUT", witness.put_lease, witness.ca, secrets.token_hex(LEASE_BYTES // 2).encode())
        except BucketError as error:
            if error.status != HTTPStatus.BAD_REQUEST or not witness.put_fixed_lease:
                raise
            self._needs_digest = True
            await self.write(witness)

    async def require_no_revocation(self, witness: Witness) -> None:
        if await bucket.request("GET", witness.get_revocation, witness.ca) is not None:
            raise BucketError("the federation has revoked the lease")
