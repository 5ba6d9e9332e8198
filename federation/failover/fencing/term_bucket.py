"""The federation's requests to the bucket of one application."""

import logging

from cluster.clock import monotonic
from cluster.fencing import trial
from cluster.fencing.bucket import BucketError
from cluster.fencing.witness import LEASE, REVOCATION, TermObjects, term_objects
from cluster.machinery.objects import Key
from federation.api.refs import Ref
from federation.failover.fencing.caches import Caches, schedule_ref
from federation.failover.fencing.grants import term_prefix
from federation.failover.fencing.withdrawal import Withdrawal

log = logging.getLogger(__name__)


class TermBucket:
    """`region` is the one that the server has asked for, or empty."""

    def __init__(self, caches: Caches, schedule: Key, region: str) -> None:
        self._caches, self._schedule, self.region = caches, schedule, region
        self.has_temporary_keys = False

    async def is_revoked(self, term: str) -> bool:
        """Read the revocation, and learn the region. Raises BucketError."""
        self.region = (await trial.with_region(self._objects(term, ""))).region
        return await self._request(term, "GET", REVOCATION) is not None

    async def lease(self, term: str) -> bytes | None:
        """Return the lease object. Raises BucketError."""
        return await self._request(term, "GET", LEASE)

    async def try_writes(self, term: str) -> None:
        """Write trial objects. Raises BucketError."""
        await trial.try_as_federation(self._objects(term, self.region))

    async def read_lease_and_revoke(self, term: str, withdrawal: Withdrawal, *, revokes: bool, is_final: bool) -> None:
        """
        Tell the withdrawal what the bucket has, and write the revocation if `revokes` is set.

        With `is_final`, an expired lease is revoked too, which stops a machine whose clock was paused.
        """
        try:
            requested, content = monotonic(), await self.lease(term)
            withdrawal.record_lease(content, requested, monotonic())
            if (revokes or (is_final and withdrawal.is_expired)) and not withdrawal.is_revoked:
                await self._request(term, "PUT", REVOCATION, b"revoked\n")
                withdrawal.is_revoked = True
                log.info("revoked the term %s of %s", term, self._schedule)
            if withdrawal.is_revoked:
                requested, revocation = monotonic(), await self._request(term, "GET", REVOCATION)
                withdrawal.record_revocation(revocation, requested, monotonic())
            elif content is None:
                await self._request(term, "PUT", LEASE, b"unused\n")
        except BucketError as error:
            withdrawal.error, self.region = str(error), error.region or self.region
        else:
            withdrawal.error = ""

    async def _request(self, term: str, method: str, name: str, body: bytes = b"") -> bytes | None:
        return await trial.request(self._objects(term, self.region), method, name, body)

    def _objects(self, term: str, region: str) -> TermObjects:
        schedule = self._caches.template(schedule_ref(self._schedule))
        if schedule is None or not term.startswith(term_prefix(schedule)):
            raise BucketError("the repository has changed")
        namespace, repository = self._schedule.namespace, schedule["spec"]["repository"]
        secret = self._caches.template(Ref("", "Secret", namespace, repository.get("secretName") or ""))
        if secret is None:
            raise BucketError(f"the federation has no Secret {repository.get('secretName')}")
        objects = term_objects(repository["url"], secret, namespace, term, region)
        self.has_temporary_keys = "AWS_SESSION_TOKEN" in objects.bucket.variables
        return objects
