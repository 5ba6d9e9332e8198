"""The federation's requests to the bucket of one application."""

import asyncio
import logging
import secrets
from collections.abc import Awaitable, Callable

from cluster.clock import monotonic, utc_now
from cluster.data.leases import trial
from cluster.data.leases.witness import (
    LEASE,
    OVERFLOW,
    REVOCATION,
    REVOKED,
    TRIAL,
    TermObjects,
    is_full,
    new_seal,
    renewals_in,
    seal_of,
    seal_term,
    sealed_term,
    term_objects,
)
from cluster.data.repositories import bucket
from cluster.data.repositories.bucket import BucketError
from cluster.machinery.objects import Key
from federation.api.refs import Ref
from federation.applications.fencing.caches import Caches, schedule_ref
from federation.applications.fencing.grants import series_of, term_prefix
from federation.applications.fencing.withdrawal import Withdrawal

log = logging.getLogger(__name__)


async def has_successor(objects: TermObjects) -> bool:
    """
    Return whether the application has changed sites since the term: it is revoked, and one of another series is sealed.

    Either fact alone has harmless causes, such as a canceled failover or a late write. Raises BucketError.
    """
    sealed = sealed_term(await trial.request(objects.of_seal, "GET", REVOCATION))
    if not sealed or series_of(sealed) == series_of(objects.term):
        return False
    return await trial.request(objects, "GET", REVOCATION) is not None


class TermBucket:
    """`region` is the one that the server has asked for, or empty."""

    def __init__(self, caches: Caches, schedule: Key, region: str) -> None:
        self._caches, self._schedule, self.region = caches, schedule, region
        self.has_temporary_keys, self._trial_object = False, TRIAL

    async def is_revoked(self, term: str) -> bool:
        """Read the revocation, and learn the region. Raises BucketError."""
        return await trial.request(await self._learn_region(term), "GET", REVOCATION) is not None

    async def has_successor(self, term: str) -> bool:
        """Return whether the application has changed sites since the term, and learn the region. Raises BucketError."""
        return await has_successor(await self._learn_region(term))

    async def _learn_region(self, term: str) -> TermObjects:
        objects = await trial.with_region(self._objects(term, ""))
        self.region = objects.region
        return objects

    async def lease(self, term: str) -> bytes | None:
        """Return what changes with each renewal in the bucket. Raises BucketError."""
        reads = (self._request(term, "GET", name) for name in (LEASE, OVERFLOW))
        lease, overflow = await asyncio.gather(*reads)
        return renewals_in(lease, overflow)

    async def create_missing(self, term: str) -> None:
        """Create the objects without which `lease` shows no renewal. Raises BucketError."""
        await trial.create_missing(self._objects(term, self.region))

    async def has_overflowed(self, term: str) -> bool:
        """Return whether the lease object has stopped taking writes. Raises BucketError."""
        return is_full(await self._request(term, "GET", OVERFLOW))

    async def seal(self, term: str) -> str:
        """Identify the seal that the bucket has. Raises BucketError."""
        return seal_of(await self._request(seal_term(term), "GET", REVOCATION))

    async def write_seal(self, term: str) -> str:
        """Write a new seal, and identify it. Raises BucketError."""
        objects = self._objects(term, self.region).of_seal

        async def attempt() -> bytes:
            """Write another seal each time, so that a late attempt cannot bring back one that was revoked."""
            seal = new_seal(term)
            await bucket.request_once("PUT", objects.url("PUT", REVOCATION, utc_now(), seal), objects.bucket.ca, seal)
            return seal

        content = await bucket.repeated(attempt)
        stored = await self._request(seal_term(term), "GET", REVOCATION)
        if stored is None or not stored.startswith(content):
            raise BucketError("the bucket did not return the seal that was just written")
        return seal_of(stored)

    async def write_trial(self, term: str) -> None:
        """Write one trial object. Raises BucketError."""
        await self._try(lambda name: self._request(term, "PUT", name, b"trial\n"))

    async def try_writes(self, term: str) -> None:
        """Write trial objects. Raises BucketError."""
        await self._try(lambda name: trial.try_as_federation(self._objects(term, self.region), name))

    async def _try(self, write: Callable[[str], Awaitable[object]]) -> None:
        """Write the trial object, or a new one if that may have reached a limit on its versions."""
        try:
            await write(self._trial_object)
        except BucketError as error:
            if not error.may_be_limit:
                raise
            await write(name := f"{TRIAL}-{secrets.token_hex(4)}")
            self._trial_object = name

    async def revoke_and_read(self, term: str, withdrawal: Withdrawal, *, revokes: bool, is_current: bool) -> None:
        """
        Write the revocation if `revokes` is set, and then tell the withdrawal what the bucket has.

        The seal belongs to the term that `is_current`. Overwriting it ends the right to regain a lease in any term.
        """
        error = None
        try:
            if revokes and not withdrawal.is_revoked:
                for name in (*([seal_term(term)] if is_current else []), term):
                    await self._request(name, "PUT", REVOCATION, REVOKED)
                withdrawal.revoked_at = monotonic()
                log.info("revoked the term %s of %s", term, self._schedule)
        except BucketError as failure:
            error = failure  # the time without a write counts nevertheless
        try:
            await self._read(term, withdrawal)
        except BucketError as failure:
            error = error or failure
        withdrawal.error, self.region = str(error or ""), (error and error.region) or self.region

    async def _read(self, term: str, withdrawal: Withdrawal) -> None:
        requested, content = monotonic(), await self.lease(term)
        withdrawal.record_lease(content, requested, monotonic())
        if withdrawal.is_revoked:
            requested, revocation = monotonic(), await self._request(term, "GET", REVOCATION)
            withdrawal.record_revocation(revocation, requested, monotonic())
        elif content is None:
            await self.create_missing(term)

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
