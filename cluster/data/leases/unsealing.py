"""
Revokes a sealed term that a federation of Hanse 0.4.0 has left behind. It runs in the member's controller manager.

With a store from before an upgrade, that federation knows nothing of the seal, and may not even know the term. After it
has failed over, the former site could then regain its lease. See federation/decisions/0036-fencing-and-maintenance.md.
"""

import asyncio
import logging

from cluster.client.rest import ApiClient
from cluster.data.leases import trial
from cluster.data.leases.fences import Fence
from cluster.data.leases.witness import REVOCATION, REVOKED, TermObjects, objects_of, seal_term, sealed_term
from cluster.data.repositories.bucket import BucketError
from cluster.earlier_releases import for_releases_until
from cluster.machinery.status_errors import ApiError

log = logging.getLogger(__name__)


@for_releases_until("0.4.0")
class Unsealing:
    """That of one application. Call `run` in a task."""

    def __init__(self, client: ApiClient) -> None:
        self._client = client
        self._confirmed: asyncio.Queue[Fence] = asyncio.Queue(maxsize=1)

    def record_confirmation(self, fence: Fence) -> None:
        """Take a fence that a federation has just confirmed. Any other may belong to the former site."""
        if not (fence.witness.get_seal or self._confirmed.full()):
            self._confirmed.put_nowait(fence)

    async def run(self) -> None:
        """Check each term once, and repeat a failed check with the next confirmation."""
        checked_term = last_error = ""
        while True:
            if (fence := await self._confirmed.get()).term == checked_term:
                continue
            try:
                await _revoke_other_term(await objects_of(self._client, fence))
            except (ApiError, BucketError) as error:
                if str(error) != last_error:
                    log.warning("cannot end the lease of another cluster for %s, retrying: %s", fence.key, error)
                last_error = str(error)
            else:
                checked_term, last_error = fence.term, ""


async def _revoke_other_term(own: TermObjects) -> None:
    """Revoke the term before its seal, which is needed to find it again after an error."""
    term = sealed_term(await trial.request(own.of_seal, "GET", REVOCATION))
    if term not in ("", own.term) and seal_term(term) == seal_term(own.term):
        for objects in (TermObjects(own.bucket, term, own.region), own.of_seal):
            await trial.request(objects, "PUT", REVOCATION, REVOKED)
        log.info("revoked the term %s, which the federation has left without revoking its seal", term)
