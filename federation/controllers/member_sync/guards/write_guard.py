"""
Blocks all writes to a member that belongs to another federation, or whose objects are newer than the store.

Two checks find an older store: the member's mark (federation.membership.ownership.mark), and a survey of its copies.
The block lasts until `federate recover` advances the Cluster's syncSequence, or the Cluster gets the confirmation
annotation, which overwrites the member and leaves unknown copies there unmanaged.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable
from dataclasses import replace

from cluster.client.rest import ApiClient
from cluster.clock import monotonic, utc_now
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, Forbidden
from cluster.waiting import Backoff
from federation.api.refs import Ref
from federation.api.resources import CLUSTERS
from federation.controllers.member_sync.context import SyncContext
from federation.controllers.member_sync.deletion_brake import is_confirmed
from federation.controllers.member_sync.guards.stale_store import hold_message, newer_copies, relink_patch
from federation.controllers.member_sync.reports import Condition, Reporter
from federation.controllers.member_sync.waiting import ForDeletionsAllowed
from federation.member_copies.copies import Copy
from federation.member_copies.member_api import REQUEST_TIMEOUT
from federation.membership.health import LEAVING
from federation.membership.ownership import mark as marks
from federation.membership.ownership.mark import HOLD_CONDITION, OTHER_FEDERATION, RESTORED, STORE_IS_OLDER, Mark
from federation.placement.assignments import cluster_assignment

log = logging.getLogger(__name__)

POLL = 15.0  # seconds between checks of the member's mark
ADVANCE = 5.0  # minimum seconds between two advances of the sequence
RETRY = 0.5  # seconds before a failed check is first repeated
MAX_RETRY = 4.0
CATCH_UP = 1.0  # seconds for a lagging cache of the store, before unknown copies count
CHECKING = "the cluster's objects are being listed"


class WriteGuard:
    """
    The guard of one member sync. Call `run` in a task.

    `on_restore` is called with True before a restore blocks writes, and with False before they resume after a recovery.
    """

    def __init__(
        self, context: SyncContext, member: ApiClient, reporter: Reporter, on_restore: Callable[[bool], None]
    ) -> None:
        self._on_restore = on_restore
        self._context, self._member, self._reporter, self._federation = context, member, reporter, reporter.client
        self.hold: Condition | None = None
        self._doubts, self._cleared = 1, 0
        """Writes wait while there are events that a restore may have caused and that no check has cleared."""
        self._mark: Mark | None = None
        self._federation_id = self._cluster_uid = ""
        self._surveyed = self._complete = False
        """A survey has found no newer copies; that survey covered all kinds."""
        self._old_confirmation = False
        """The Cluster's confirmation predates the hold, so it is not an answer to it."""
        self._awaits_recovery = False
        self._has_written, self._advanced_at = False, -ADVANCE
        self._wake = asyncio.Event()

    def blocks_writes(self) -> str:
        """Return why nothing may be written, or an empty string."""
        if self.hold is not None:
            return self.hold.message
        return CHECKING if self._doubts != self._cleared else ""

    def blocks_deletions(self) -> str:
        return self.blocks_writes() or ("" if self._complete else CHECKING)

    # Events.

    def request_check(self) -> None:
        """Check the store before the next write. An agent keeps running while the store is replaced."""
        self._doubts += 1
        self._wake.set()

    def cluster_changed(self, cluster: Object) -> None:
        stored = marks.sequence_of(cluster)
        if self.hold is None and (marks.is_behind(cluster, self._mark) or self._is_new(cluster)):
            self.request_check()
        elif self.hold is not None or (self._mark is not None and stored > self._mark.sequence):
            self._wake.set()

    def wrote(self) -> None:
        if not self._has_written and self._mark is not None:
            self._has_written = True
            asyncio.get_running_loop().call_later(self._advanced_at + ADVANCE - monotonic(), self._wake.set)

    # Checks.

    async def run(self) -> None:
        """Run until cancelled."""
        backoff = Backoff(RETRY, MAX_RETRY)
        while True:
            self._wake.clear()
            try:
                await self._check()
            except (ApiError, TimeoutError) as error:
                log.debug("cannot compare cluster %s with the store, retrying: %s", self._context.name, error)
                pause = backoff.fail()
            else:
                backoff.reset()
                pause = POLL if self._complete or self.hold else MAX_RETRY
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await self._wake.wait()

    def retry_now(self) -> None:
        self._wake.set()

    async def _check(self) -> None:
        doubts = self._doubts
        if self._surveyed and doubts != self._cleared:  # needs no answer from the member
            uid, cluster = self._cluster_uid, await self._read_cluster()
            if uid == self._cluster_uid and not marks.is_behind(cluster, self._mark):
                self._allow(doubts)
        await self._context.served.wait_known()
        async with asyncio.timeout(REQUEST_TIMEOUT):
            mark = await marks.read_mark(self._member)  # first, because the store is advanced first
        cluster = await self._read_cluster()
        if mark is not None and mark.is_foreign(self._federation_id):
            message = f"cluster {self._context.name} is a member of {mark.title}, so nothing is written there. "
            self._block(OTHER_FEDERATION, message + "Unregister it here, or join it again with --take-over", cluster)
            return
        if marks.is_behind(cluster, mark):
            self._on_restore(True)
            self._block(STORE_IS_OLDER, hold_message(self._context.name), cluster)
            self._awaits_recovery = not await self._accept_confirmation(cluster, mark)
            if self._awaits_recovery:
                return
            cluster = await self._read_cluster()
        elif self._awaits_recovery:
            self._awaits_recovery = False
            self._on_restore(False)
        self._mark = mark
        if self.hold is None and mark is not None and mark.is_of(cluster):
            self._allow(doubts)
        if not self._complete:
            if not await self._survey():
                return
            cluster = await self._read_cluster()
            if marks.is_behind(cluster, mark):
                self.request_check()
                return
        self._allow(doubts)
        is_leaving = (cluster.get("status") or {}).get("phase") == LEAVING
        if mark is not None and not is_leaving and not marks.is_released(cluster, utc_now()):
            await self._advance(cluster, mark)

    def _is_new(self, cluster: Object) -> bool:
        return bool(cluster["metadata"]["uid"] != self._cluster_uid)

    async def _read_cluster(self) -> Object:
        cluster = await self._federation.get(CLUSTERS, self._context.name)
        if self._is_new(cluster):
            self._federation_id = await marks.federation_id(self._federation)
            self._cluster_uid, self._surveyed, self._complete = cluster["metadata"]["uid"], False, False
        return cluster

    async def _survey(self) -> bool:
        """Return whether the store knows all of the member's copies. If not, block writes, also across restarts."""
        copies, complete = await self._context.served.survey()
        if copies := newer_copies(copies, self._context.sources):
            self.request_check()
            await asyncio.sleep(CATCH_UP)
        newer = [ref for ref, _ in newer_copies(copies, self._context.sources)]
        if not newer:
            self._surveyed, self._complete = True, complete
            return True
        cluster, self.hold = await self._read_cluster(), None
        self._block(STORE_IS_OLDER, hold_message(self._context.name, newer), cluster)
        await marks.set_sequence(self._federation, cluster, RESTORED)
        return False

    async def _advance(self, cluster: Object, mark: Mark) -> None:
        """Advance the sequence in the store if there were writes, then copy it to the member."""
        now = monotonic()
        try:
            if self._has_written and now >= self._advanced_at + ADVANCE - RETRY:
                cluster = await marks.set_sequence(self._federation, cluster, marks.sequence_of(cluster) + 1)
                self._has_written, self._advanced_at = False, now
            wanted = replace(
                mark, federation=self._federation_id, cluster_uid=self._cluster_uid, sequence=marks.sequence_of(cluster)
            )
            if wanted != mark:
                async with asyncio.timeout(REQUEST_TIMEOUT):
                    await marks.write_mark(self._member, wanted, replaces=mark)
                self._mark = wanted
        except Forbidden as error:
            log.warning("cannot mark cluster %s, so a restored store may go unnoticed: %s", self._context.name, error)

    # Blocking and unblocking.

    def _block(self, reason: str, message: str, cluster: Object) -> None:
        self._surveyed = self._complete = False
        if self.hold is not None and self.hold.reason == reason:
            return
        log.warning("%s", message)
        self.hold, self._old_confirmation = Condition(HOLD_CONDITION, reason, message), is_confirmed(cluster)
        if self._old_confirmation:
            self._reporter.confirmation_used(self._context.name)
        self._context.waiting.happened(ForDeletionsAllowed())  # so that the waiting objects report the reason

    def _allow(self, doubts: int) -> None:
        if self.hold is not None:
            log.info("writes to cluster %s resume", self._context.name)
        self.hold, self._cleared = None, doubts
        self._context.waiting.happened(ForDeletionsAllowed())

    async def _accept_confirmation(self, cluster: Object, mark: Mark | None) -> bool:
        """If the operator has annotated the Cluster, make the member's copies known to the store and return True."""
        self._old_confirmation = self._old_confirmation and is_confirmed(cluster)
        if self._old_confirmation or not is_confirmed(cluster):
            return False
        copies, _ = await self._context.served.survey()
        for ref, copy in newer_copies(copies, self._context.sources):
            await self._relink_or_release(ref, copy)
        await marks.set_sequence(self._federation, await self._read_cluster(), (mark.sequence if mark else 0) + 1)
        self._reporter.confirmation_used(self._context.name)
        return True

    async def _relink_or_release(self, ref: Ref, copy: Copy) -> None:
        context = self._context
        resource = context.served.any_version((ref.group, ref.kind))
        if resource is None:
            return
        parts = (cluster_assignment(placement, context.name) for placement in context.sources.placements_of(ref))
        uid = next((part.uid for part in parts if part.assignment is not None), "")
        if uid:
            await self._member.patch(resource, ref.name, relink_patch(copy.uid, uid), namespace=ref.namespace)
        else:
            await context.writer.release(resource, ref)
