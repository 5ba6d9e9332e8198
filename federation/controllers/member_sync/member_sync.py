"""
Syncs all objects to one member cluster, with its own queue, workers and cache.

    sync = MemberSync("east", client, sources, reporter)
    tasks.create_task(sync.run())

A sync is independent of other members. For each object it reads the current Placements, template and member copy, then
processes deletions (prune.py) before applying (apply.py).
"""

import asyncio
import logging
from collections.abc import Callable

from cluster.client.metrics import Gauge
from cluster.client.rest import ApiClient
from cluster.client.workqueue import ShutDown
from cluster.clock import monotonic
from cluster.machinery.status_errors import ApiError
from federation.api.refs import Ref
from federation.applications.fencing.member_link import MemberLink
from federation.controllers.member_sync.apply import Applier
from federation.controllers.member_sync.backups import MemberBackups
from federation.controllers.member_sync.context import SyncContext
from federation.controllers.member_sync.deletion_brake import (
    DELETIONS_WAIT,
    HELD,
    DeletionGuard,
    is_confirmed,
)
from federation.controllers.member_sync.failures import Failure, failure_of
from federation.controllers.member_sync.guards.field_support import FieldSupport
from federation.controllers.member_sync.guards.write_guard import WriteGuard
from federation.controllers.member_sync.prune import Pruner
from federation.controllers.member_sync.reachability import Reachability
from federation.controllers.member_sync.reports import Condition, Reporter
from federation.controllers.member_sync.served_kinds import ServedKinds
from federation.controllers.member_sync.sources import Sources
from federation.controllers.member_sync.waiting import ForDeletionsAllowed, ForKind, ForObject
from federation.controllers.member_sync.writes import Writer
from federation.controllers.priority_queue import PriorityQueue
from federation.member_copies.copies import Copy
from federation.member_copies.member_api import MemberApi
from federation.membership.health import LEAVING, READY, SUSPECT, UNREACHABLE
from federation.placement.assignments import DELETING, FAILED, ClusterAssignment, cluster_assignment, tombstones_of
from federation.placement.record import EVICTED

log = logging.getLogger(__name__)

WORKERS = 16
RESYNC_QUEUE_LIMIT = 100
"""A resync pauses while at least this many keys are queued."""
RESYNC = 600.0  # seconds between full resyncs
BASE_BACKOFF, MAX_BACKOFF = 0.2, 60.0  # seconds
RECOVERY_GRACE = 5.0
"""Seconds for which a recovered member keeps its evicted copies, in case they are placed there again."""
QUEUE = Gauge("hanse_federation_link_queue_length", "Objects queued for sync to a member.", ("cluster",))
HELD_COPIES = Gauge("hanse_federation_member_objects", "Federated objects in a member.", ("cluster",))


class MemberSync:
    """The sync loop for one member cluster. Call `run` in a task. See WriteGuard for `on_restore`."""

    def __init__(
        self,
        name: str,
        client: ApiClient,
        sources: Sources,
        reporter: Reporter,
        on_restore: Callable[[bool], None] = lambda _: None,
    ) -> None:
        self.name = name
        self._sources, self._reporter = sources, reporter
        self._client, self._api = client, MemberApi(name, client)
        self._served = ServedKinds(name, client, self._kinds_changed, self._copy_changed)
        self._reachability = Reachability(name, client, self._member_returned)
        self._queue: PriorityQueue[Ref] = PriorityQueue(base_backoff=BASE_BACKOFF, max_backoff=MAX_BACKOFF)
        self._context = SyncContext(name, sources, reporter, self._queue, self._served, Writer(self._api))
        self._brake = DeletionGuard(name, monotonic)
        self._guard = WriteGuard(self._context, client, reporter, on_restore)
        self._api.on_write = self._guard.wrote
        self._applier = Applier(self._context, FieldSupport(self._api), self._guard)
        self._pruner = Pruner(self._context, self._brake, self._guard.blocks_deletions)
        self._link = MemberLink(name, client, reporter.client, sources, self._guard.blocks_writes)
        self._backups = MemberBackups(name, client)
        self._dirty: set[Ref] = set()
        """Objects that changed in the federation and need a full sync."""
        self._echoed: set[Ref] = set()
        """Objects whose copy changed while being synced, usually as a result of that sync."""
        self._stranded: set[Ref] = set()
        """Objects that failed because the member was unreachable."""
        self._resync_requested = asyncio.Event()
        self._apis: object = None
        self._described: object = None
        self._phase = self._version = ""
        self._recovered_at = -RECOVERY_GRACE

    async def run(self) -> None:
        """Run until cancelled."""
        QUEUE.set_function(lambda: float(len(self._queue)), self.name)
        HELD_COPIES.set_function(lambda: float(len(self._served)), self.name)
        self._sources.listen(self.name, self)
        self.member_changed()
        self._resync_requested.set()
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._served.run(), name=f"{self.name}: kinds")
                tasks.create_task(self._reachability.run(), name=f"{self.name}: reach")
                tasks.create_task(self._guard.run(), name=f"{self.name}: guard")
                tasks.create_task(self._link.run(), name=f"{self.name}: fences and maintenance")
                tasks.create_task(self._backups.run(), name=f"{self.name}: backups")
                tasks.create_task(self._resync(), name=f"{self.name}: resync")
                for number in range(WORKERS):
                    tasks.create_task(self._work(), name=f"{self.name}: worker {number}")
        finally:
            for gauge in (QUEUE, HELD_COPIES):
                gauge.forget(self.name)
            self._sources.forget(self.name)
            self._queue.shut_down()

    @property
    def conditions(self) -> list[Condition]:
        """Conditions for the Cluster's status."""
        if self._guard.hold is not None:
            return [self._guard.hold]
        return [Condition(DELETIONS_WAIT, HELD, self._brake.why)] if self._brake.why else []

    # Event handlers.

    def changed(self, ref: Ref, *, urgent: bool) -> None:
        self._dirty.add(ref)
        self._expect(ref)
        if urgent:
            self._queue.forget(ref)
            self._queue.add(ref)
        else:
            self._queue.add_slow(ref)

    def member_changed(self) -> None:
        cluster = self._sources.cluster(self.name)
        apis = ((cluster or {}).get("status") or {}).get("apis")
        if apis != self._apis:
            self._apis = apis
            self._served.refresh()
        if self._version != (version := self._context.version()):
            self._version = version
            self._resync_requested.set()  # another version may support other fields
        described = cluster and (cluster["metadata"].get("labels"), cluster.get("spec"))
        if self._described not in (None, described):
            self._resync_requested.set()  # overrides select clusters by these, and use them as variables
        self._described = described
        before, self._phase = self._phase, ((cluster or {}).get("status") or {}).get("phase") or ""
        if before == LEAVING != self._phase:
            self._resync_requested.set()
        if before in (SUSPECT, UNREACHABLE) and self._phase == READY:
            self._recovered_at = monotonic()
            # Reconnect now. Retries have backed off to seconds, or half a minute for watches.
            self._client.came_back()
            self._reachability.probe_now()
            self._guard.retry_now()
        self._brake.confirmed = is_confirmed(cluster)
        if self._brake.confirmed:
            self._context.waiting.happened(ForDeletionsAllowed())
        if cluster is not None:
            self._guard.cluster_changed(cluster)
            self._link.cluster_changed(cluster)
            self._backups.cluster_changed(cluster)

    def store_listed(self) -> None:
        self._guard.request_check()

    def everything_changed(self) -> None:
        self._resync_requested.set()

    def _kinds_changed(self) -> None:
        self._context.waiting.kinds_changed()

    def _copy_changed(self, ref: Ref, gone: bool) -> None:
        if ref.kind == "CustomResourceDefinition":
            self._served.refresh()
        if not gone and self._queue.is_worked_on(ref):
            self._echoed.add(ref)
            return
        memory = self._context.memory.get(ref)
        if memory is not None and not gone and ref not in self._dirty:
            copy, settled = self._served.copy(ref), memory.settled
            if (
                isinstance(copy, Copy)
                and not copy.deleting
                and (settled.uid, settled.fingerprint) == (copy.uid, copy.fingerprint)
            ):
                copy.body = None
                self._context.report_applied(memory, copy)
                return
        self._queue.add(ref)

    def _member_returned(self) -> None:
        stranded, self._stranded = self._stranded, set()
        for ref in stranded:
            self._queue.forget(ref)
            self._queue.add(ref)
        self._served.refresh()
        self._guard.retry_now()

    async def _resync(self) -> None:
        while True:
            try:
                async with asyncio.timeout(RESYNC):
                    await self._resync_requested.wait()
            except TimeoutError:
                log.debug("%s: starting a full resync", self.name)
            self._resync_requested.clear()
            for number, ref in enumerate(self._sources.refs_for(self.name)):
                if number % RESYNC_QUEUE_LIMIT == 0:
                    await self._queue.until_shorter(RESYNC_QUEUE_LIMIT)
                self._dirty.add(ref)
                self._expect(ref)
                self._queue.add_slow(ref)

    # Syncing one object.

    def _expect(self, ref: Ref) -> None:
        tombstones = (tombstones_of(placement, self.name) for placement in self._sources.placements_of(ref))
        self._pruner.expect(ref, [tombstone for of_placement in tombstones for tombstone in of_placement])

    def _assignments_for(self, ref: Ref) -> list[ClusterAssignment]:
        assignments = (cluster_assignment(placement, self.name) for placement in self._sources.placements_of(ref))
        return [part for part in assignments if not part.empty]

    async def _work(self) -> None:
        while True:
            await self._reachability.reached()
            try:
                ref = await self._queue.get()
            except ShutDown:
                return
            await self._sources.wait_turn()
            dirty = ref in self._dirty
            self._dirty.discard(ref)
            try:
                await self._sync_object(ref)
            except ApiError as error:
                if dirty:
                    self._dirty.add(ref)
                self._handle_failure(ref, failure_of(error), error)
            except Exception:
                log.exception("%s: %s failed, trying again", self.name, ref)
                self._queue.add_rate_limited(ref)
            else:
                self._queue.forget(ref)
            finally:
                self._queue.done(ref)
                if ref in self._echoed:
                    self._echoed.discard(ref)
                    self._copy_changed(ref, gone=False)

    async def _sync_object(self, ref: Ref) -> None:
        if self._phase == LEAVING:
            return  # the leave procedure either cleans up or keeps everything
        parts = self._assignments_for(ref)
        if not parts:
            self._context.forget(ref)
            self._applier.forget(ref)
            self._pruner.expect(ref, [])
            await self._pruner.clear_stray(ref)
            return
        if (
            any(tombstone.why == EVICTED for part in parts for tombstone in part.tombstones)
            and (left := self._eviction_delay()) > 0
        ):
            self._queue.add_after(ref, left)
            return
        for part in parts:
            if part.tombstones and not await self._pruner.clear(ref, part):
                return
        for part in parts:
            if part.assignment is not None or part.evicting:
                await self._applier.sync(ref, part)
        if self._brake.confirmation_consumed():
            self._reporter.confirmation_used(self.name)

    def _eviction_delay(self) -> float:
        """Return the seconds to delay deleting evicted copies, so the placement controller sees the recovery first."""
        if self._phase in (SUSPECT, UNREACHABLE):
            return RECOVERY_GRACE
        return self._recovered_at + RECOVERY_GRACE - monotonic()

    def _handle_failure(self, ref: Ref, failure: Failure, error: ApiError) -> None:
        context = self._context
        if failure.without_apply and self._api.applies:
            log.info("cluster %s does not support server-side apply: %s", self.name, error)
            self._api.applies = False
        if failure.look:
            context.stale.add(ref)
        if failure.lacks_namespace:
            context.waiting.add(ref, ForObject(Ref("", "Namespace", "", ref.namespace)))
        if failure.lacks_kind:
            self._served.refresh()
            context.waiting.add(ref, ForKind(ref.group, ref.kind))
        if failure.state:
            self._report_failure(ref, failure)
        if failure.state == FAILED:
            log.warning("cluster %s: %s: %s", self.name, ref, error)
            context.mark_attempted(ref)
            self._pruner.abandon(ref)
        if failure.unreachable:
            self._stranded.add(ref)
            self._reachability.lost()
        elif failure.after is not None:
            self._queue.add_after(ref, failure.after)
        else:
            self._queue.add_rate_limited(ref)

    def _report_failure(self, ref: Ref, failure: Failure) -> None:
        for part in self._assignments_for(ref):
            if part.tombstones:
                self._context.report_tombstone(part, DELETING, part.tombstones[0].uid, failure.message)
            elif part.assignment is not None:
                self._context.report(ref, part, failure.state, failure.message)
