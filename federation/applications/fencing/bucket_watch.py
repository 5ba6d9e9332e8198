"""Decides when the federation tests the bucket of one application, seals its term, watches its lease and revokes it."""

import asyncio
import contextlib
import logging
from collections.abc import Callable

from msgspec.structs import replace

from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.data.leases.timers import SHORT
from cluster.data.repositories.bucket import BucketError
from federation.applications.fencing.lease_state import LeaseState
from federation.applications.fencing.term_bucket import TermBucket
from federation.applications.fencing.withdrawal import Withdrawal
from federation.membership.ownership.mark import RESTORED, sequence_of, set_sequences

log = logging.getLogger(__name__)

POLL_SECONDS = 2.0
CHECK_SECONDS = 10.0
"""Seconds between reads of the seal, which also show that the bucket answers."""
TRIAL_SECONDS = 300.0
"""Seconds between tests of the bucket that write, and between reads of a lease object that does not change."""
LOOK_SECONDS = 15.0
"""Seconds between reads of the lease object of a short term, until it is the same twice."""
LATE_SECONDS = 2.5
"""The age of a short lease's last confirmation at which the lease object is read, to count from there."""


class BucketWatch:
    """Call `run` in a task. It records its findings in `state`. `must_revoke` says whether to revoke the lease now."""

    def __init__(
        self, client: ApiClient, state: LeaseState, bucket: TermBucket, must_revoke: Callable[[Withdrawal], bool]
    ) -> None:
        self._client, self._state, self._bucket, self._must_revoke = client, state, bucket, must_revoke
        self._has_failed = False
        self._stored_term = state.grant.term if state.grant.seal else ""
        """The sealed term that the store had at the start, until the bucket has shown whether it has a successor."""
        self._has_work, self._is_urgent = asyncio.Event(), asyncio.Event()

    @property
    def _is_watching(self) -> bool:
        return bool(self._state.withdrawal or self._state.silent_nodes or self._state.grant.retiring)

    def wake(self) -> None:
        """Let `run` continue if a request is due."""
        if self._is_check_due() or self._is_look_due() or self._is_watching:
            self._has_work.set()
        if (withdrawal := self._state.withdrawal) and not withdrawal.error and self._must_revoke(withdrawal):
            self._is_urgent.set()

    async def run(self) -> None:
        """Run until cancelled."""
        while await self._has_work.wait():
            self._has_work.clear()
            if (withdrawal := self._state.withdrawal) is not None:
                await self._watch_and_revoke_lease(withdrawal)
            elif self._is_check_due():
                await self._check_and_seal_bucket()
            elif self._is_look_due():
                await self._look_at_lease()
            await self._watch_silent_nodes()
            await self._retire_terms()
            left = withdrawal.expires - monotonic() if withdrawal and withdrawal.expires else 0
            pause = POLL_SECONDS if self._is_watching else 0
            self._is_urgent.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left + 0.01 if 0 < left < 2 * POLL_SECONDS else pause):
                    await self._is_urgent.wait()
            if left > 0:
                self._has_work.set()

    async def _find_forgotten_switch(self) -> bool:
        """
        Hold all members if the application has changed sites since the stored term, and return whether it has.

        A new term would then give it a second site, and a revocation would overwrite the evidence. Without its seal,
        the grant causes no second hold after the recovery. Raises BucketError or ApiError.
        """
        state, term = self._state, self._stored_term
        is_forgotten = bool(term) and term == state.grant.term and await self._bucket.has_successor(term)
        if is_forgotten:
            log.warning("the store lacks a failover of %s, so all members wait for `federate recover`", state.schedule)
            await set_sequences(self._client, lambda _: RESTORED)
            state.grant = replace(state.grant, seal="")
        self._stored_term = ""
        return is_forgotten

    # While the lease is granted.

    def _is_check_due(self) -> bool:
        return bool(self._state.grant.term) and monotonic() >= self._state.checks.next_check

    async def _check_and_seal_bucket(self) -> None:
        """Record whether the bucket works. One request that fails is repeated before the status names it."""
        term, checks, began = self._state.grant.term, self._state.checks, monotonic()
        try:
            await self._seal_and_try(term, is_trial=began >= checks.next_trial)
        except BucketError as error:
            if self._has_failed:
                self._record_error(str(error))
            pause, self._has_failed = CHECK_SECONDS if self._has_failed else 0, True
        else:
            pause, self._has_failed, self._state.bucket_error = CHECK_SECONDS, False, ""
        checks.next_check = began + pause

    async def _seal_and_try(self, term: str, *, is_trial: bool) -> None:
        """Write a seal unless it is intact, and begin a new term after a canceled failover or an overflow."""
        state, checks = self._state, self._state.checks
        # After a restore, the seal may be that of another site, which needs it after a reboot.
        is_restored = await self._find_forgotten_switch() or sequence_of(state.member.cluster) == RESTORED

        def is_current() -> bool:
            return not is_restored and state.withdrawal is None and term == state.grant.term

        async def is_sealed() -> bool:
            return bool(state.grant.seal) and await self._bucket.seal(term) == state.grant.seal

        if not is_trial and await is_sealed():
            return
        if await self._bucket.is_revoked(term):
            if is_current():
                state.replace_term()
            return
        if is_current() and not await is_sealed():
            seal = await self._bucket.write_seal(term)
            state.grant = replace(state.grant, seal=seal) if is_current() else state.grant
        if is_trial:
            await self._bucket.try_writes(term)
            checks.next_trial = monotonic() + TRIAL_SECONDS
            # The next term has new objects. A silent node might not learn of it, and would lose its lease.
            if (
                await self._bucket.has_overflowed(term)
                and is_current()
                and not (self._is_watching or state.report.problem)
            ):
                state.replace_term()

    def _record_error(self, error: str) -> None:
        what = f"the federation cannot use the bucket, so it could not revoke the lease of {self._state.cluster}"
        self._state.bucket_error = f"{what}: {error}"

    def _record_error_until_trial(self, error: str) -> None:
        """Record an error that a read would not disprove."""
        self._has_failed, self._state.checks.next_trial = True, 0.0
        self._record_error(error)

    def _is_look_due(self) -> bool:
        checks, now, late = self._state.checks, monotonic(), self._state.member.confirmed + LATE_SECONDS
        return self._state.is_short and (now >= checks.next_look or checks.last_look < late <= now)

    async def _look_at_lease(self) -> None:
        """Read the lease object. The nodes' tests of the bucket change it, usually soon after they get the fence."""
        checks = self._state.checks
        checks.last_look = monotonic()
        checks.next_look = checks.last_look + LOOK_SECONDS
        try:
            content = await self._bucket.lease(self._state.grant.term)
        except BucketError as error:
            log.debug("cannot read the lease object of %s: %s", self._state.schedule, error)  # the trials report it
            return
        if checks.lease is not None and checks.lease[0] == content:
            checks.next_look = checks.last_look + TRIAL_SECONDS
        else:
            checks.lease = content, monotonic()

    # While it is in doubt.

    async def _watch_silent_nodes(self) -> None:
        """Look for the writes of a silent node. Their absence means nothing unless the bucket accepts writes."""
        if (silent_nodes := self._state.silent_nodes) is None:
            return
        await self._try_write_for_nodes()
        try:
            requested, content = monotonic(), await self._bucket.lease(self._state.grant.term)
            if content is None:
                await self._bucket.create_missing(self._state.grant.term)
        except BucketError as error:
            silent_nodes.record_error(str(error))
        else:
            silent_nodes.record_lease(content, requested, monotonic())
        if self._state.bucket_error:
            silent_nodes.record_error(self._state.bucket_error)

    async def _try_write_for_nodes(self) -> None:
        """Write to the bucket while a suspected node depends on it, so that an error ends the withdrawal in time."""
        state = self._state
        if state.grant.only_nodes and state.withdrawal is not None and not state.is_revoked:
            try:
                await self._bucket.write_trial(state.grant.term)
            except BucketError as error:
                self._record_error_until_trial(str(error))

    async def _watch_and_revoke_lease(self, withdrawal: Withdrawal) -> None:
        state = self._state
        if (stored := state.member.grants.get(state.schedule)) and stored.withdrawn == withdrawal.id:
            if withdrawal.wait == SHORT.wait:
                withdrawal.count_from(max(state.member.confirmed, state.short_since), state.checks.lease)
        elif not state.has_left:
            return
        if withdrawal.is_expired:
            return
        try:
            await self._find_forgotten_switch()
        except BucketError as error:
            withdrawal.error = str(error)
            self._record_error_until_trial(withdrawal.error)
            return
        term, revokes = state.grant.term, self._must_revoke(withdrawal)
        await self._bucket.revoke_and_read(term, withdrawal, revokes=revokes, is_current=True)
        if not revokes and self._must_revoke(withdrawal):  # the lease has lapsed
            await self._bucket.revoke_and_read(term, withdrawal, revokes=True, is_current=True)
        if withdrawal.error:
            self._record_error_until_trial(withdrawal.error)
        else:
            state.bucket_error = ""

    async def _retire_terms(self) -> None:
        """Revoke the earlier terms once all ready nodes have the current one, or the cluster must stop anyway."""
        state = self._state
        if state.report.problem and not (state.is_revoked or state.has_left):
            return
        for term in state.grant.retiring:
            await self._bucket.revoke_and_read(term, state.retirement(term), revokes=True, is_current=False)
            if state.retirement(term).is_expired:
                state.forget_term(term)
