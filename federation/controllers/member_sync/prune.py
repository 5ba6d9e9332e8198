"""Deletes copies from a member in dependency order, unless the deletion guard or quarantine blocks it."""

from collections.abc import Callable, Collection

from cluster.api.resources import Resource
from cluster.machinery.memo import MIB, Memo
from federation.api.refs import Ref
from federation.controllers.member_sync.context import SyncContext
from federation.controllers.member_sync.decide import (
    Delete,
    DeletionAction,
    Fetch,
    Release,
    Terminating,
    Vacate,
    decide_deletion,
)
from federation.controllers.member_sync.deletion_brake import DeletionGuard
from federation.controllers.member_sync.deletion_order import DeletionOrder
from federation.controllers.member_sync.waiting import ForDeletions, ForDeletionsAllowed, ForKind
from federation.membership.retention.protect import REQUESTED
from federation.placement.assignments import DELETING, GONE, ClusterAssignment, PendingDeletion
from federation.placement.record import DELETED, EVICTED, MISSING
from federation.placement.workloads import BACKUP_SCHEDULE

UNREQUESTED_REASONS = frozenset({"Missing", "NotSelected"})
"""Tombstone reasons that do not result from an observed user deletion."""
MOVED = "is no longer placed in this cluster"
CAUSES = {DELETED: REQUESTED, EVICTED: "was evicted", MISSING: "is missing in the federation"}
"""How retained data explains a tombstone's reason. Only an observed deletion of the template may destroy data."""


class Pruner:
    """Processes tombstones for one sync. `quarantine` returns why all deletions are blocked, if they are."""

    def __init__(self, context: SyncContext, brake: DeletionGuard, quarantine: Callable[[], str]) -> None:
        self._context, self._brake, self._quarantine = context, brake, quarantine
        self._order = DeletionOrder()
        self._gone: Memo[tuple[Ref, str], PendingDeletion] = Memo("finished_deletions", 16 * MIB, expires=False)
        """Completed tombstones, by object and template UID."""

    def expect(self, ref: Ref, tombstones: Collection[PendingDeletion]) -> None:
        """Register an object's current tombstones, so that ordering and the guard count them before processing."""
        if not tombstones:
            self._settle(ref, sent=False)
            return
        self._order.open(ref)
        if any(tombstone.why in UNREQUESTED_REASONS for tombstone in tombstones):
            self._brake.expect(ref)

    async def clear(self, ref: Ref, part: ClusterAssignment) -> bool:
        """Process a Placement's tombstones and return whether all are complete. Raises ApiError."""
        context = self._context
        context.memory.pop(ref, None)
        for tombstone in part.tombstones:
            waits = await self._process_tombstone(ref, tombstone)
            if waits:
                context.report_tombstone(part, DELETING, tombstone.uid, waits)
                return False
            self._remember(ref, tombstone)
        self._settle(ref, sent=False)
        context.tried.discard(ref)
        # Report one at a time. The placement controller removes one tombstone per report.
        context.report_tombstone(part, GONE, part.tombstones[0].uid)
        return True

    async def clear_stray(self, ref: Ref) -> None:
        """Delete a copy that a write in flight recreated after its deletion. Raises ApiError."""
        copy = self._context.served.copy(ref)
        uid = getattr(copy, "template_uid", "")
        if (finished := self._gone.get((ref, uid))) is not None:
            await self._process_tombstone(ref, finished)

    def abandon(self, ref: Ref) -> None:
        """Stop blocking other deletions on an object that cannot be deleted now."""
        self._close(ref)

    async def _process_tombstone(self, ref: Ref, tombstone: PendingDeletion) -> str:
        """Process one tombstone. Return why the copy still exists, or an empty string if it is deleted."""
        context, kind = self._context, (ref.group, ref.kind)
        resource = context.served.any_version(kind)
        if resource is None:
            self._close(ref)
            if context.served.is_gone(kind):
                return ""
            context.waiting.add(ref, ForKind(*kind))
            return "cannot determine whether the cluster serves this kind"
        if not context.is_cached(ref, resource):
            return "the cluster's objects are being listed"
        if kind == BACKUP_SCHEDULE:
            if waits := self._quarantine():
                context.waiting.add(ref, ForDeletionsAllowed())
                return waits
            await context.writer.restores.end(ref, is_abandoned=True)
        known = context.known(ref)
        action: DeletionAction = Fetch()
        for _ in range(2):
            action = decide_deletion(tombstone, known, kind)
            if not isinstance(action, Fetch):
                break
            known = await context.fetch(ref, resource)
        return await self._execute(ref, resource, action, tombstone)

    async def _execute(self, ref: Ref, resource: Resource, action: DeletionAction, tombstone: PendingDeletion) -> str:
        context = self._context
        match action:
            case Delete(uid, propagation):
                if waits := self._blocked_reason(ref):
                    return waits
                template = context.sources.template(ref)
                if template is not None and template["metadata"]["uid"] != tombstone.uid:
                    template = None
                cause, kept_for = CAUSES.get(tombstone.why, MOVED), tombstone.uid * tombstone.is_kept
                if tombstone.unmerged_since is not None:
                    await context.writer.mark_left_behind(ref, tombstone.unmerged_since)
                if await context.writer.protect(resource, ref, uid, cause, template, kept_for):
                    return ""
                gone = await context.writer.delete(resource, ref, uid, propagation)
                self._settle(ref, sent=True)
                return "" if gone else "waiting for its finalizers in the cluster"
            case Vacate():
                if waits := self._blocked_reason(ref):
                    return waits
                await context.writer.vacate(resource, ref, tombstone.uid * tombstone.is_kept)
            case Release(may_return):
                if waits := self._quarantine():
                    context.waiting.add(ref, ForDeletionsAllowed())
                    return waits
                await context.writer.release(resource, ref, is_requested=tombstone.why == DELETED, keeps_uid=may_return)
            case Terminating():
                self._settle(ref, sent=True)
                return "waiting for its finalizers in the cluster"
            case _:
                pass
        return ""

    def _blocked_reason(self, ref: Ref) -> str:
        """Return why the object may not be deleted yet, or an empty string."""
        context = self._context
        if why := self._quarantine() or self._brake.holds(ref, len(context.served)):
            context.waiting.add(ref, ForDeletionsAllowed())
            self._close(ref)
            return why
        if self._order.must_wait(ref):
            context.waiting.add(ref, ForDeletions(ref.name if ref.kind == "Namespace" else ref.namespace))
            return "waiting for its dependents to be deleted"
        return ""

    def _settle(self, ref: Ref, *, sent: bool) -> None:
        self._brake.settle(ref, sent=sent)
        self._close(ref)

    def _close(self, ref: Ref) -> None:
        if self._order.close(ref):
            self._context.waiting.happened(ForDeletions(ref.namespace))
            self._context.waiting.happened(ForDeletions(""))  # a CRD may be waiting for its last object

    def _remember(self, ref: Ref, tombstone: PendingDeletion) -> None:
        self._gone.put((ref, tombstone.uid), tombstone)
