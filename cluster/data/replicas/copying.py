"""Keep the replica of a group current, and hand its volumes over. Every method raises BackupError or ApiError."""

import asyncio
import datetime as dt
import logging
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from cluster.api.storage.claims import capacity_bytes
from cluster.api.storage.local_volumes import Role
from cluster.api.storage.replicas import Record
from cluster.clock import monotonic, utc_now
from cluster.data.copies.copiers.instant import InstantCopier
from cluster.data.copies.instant.copies import Listing, Unavailable
from cluster.data.copies.instant.node_copies import REPLICA_PREFIX, NodeCopies
from cluster.data.copies.passes import Turn, stretched, until_next_pass
from cluster.data.copies.updates import has_same_files, resumable, retry_seconds, send_new_copy
from cluster.data.errors import BackupError, Reason
from cluster.data.replicas.condition import COPY, FILES
from cluster.data.replicas.decision import handed_over
from cluster.data.replicas.directories import listing_or_none, settle
from cluster.data.replicas.following import follow_files
from cluster.data.replicas.records import ChangedError
from cluster.data.replicas.work import Work, prefix_for
from cluster.data.standbys.provision import NODE_WAIT_SECONDS
from cluster.data.waiting import for_each
from cluster.machinery.status_errors import ApiError, Forbidden
from cluster.waiting import Wait

log = logging.getLogger(__name__)

INTERVAL = 5
"""The seconds between two copies."""
_LOSS_SECONDS = 100
"""On overloaded nodes, the interval grows to what still meets this limit on the loss: at most 30 seconds."""
_UNMOUNT_SECONDS, _UNMOUNT_POLL_SECONDS = 30.0, 0.1


class Copying:
    def __init__(self, work: Work, target: str) -> None:
        """Without a `target`, it only sees to it that the Pods can mount the volumes."""
        self._work, self._target, self._volumes = work, target, work.group.names
        self._records, self._prefix = work.group.records, prefix_for(work.group.node, target)
        self._is_prepared = False

    async def run(self) -> None:
        """Run until cancelled, or until the records no longer fit."""
        failing_since: float | None = None
        while True:
            began = monotonic()
            try:
                pause, failing_since = await self._update(), None
                for progress in self._work.progress.values():
                    progress.errors.pop(COPY, None)
            except ChangedError:
                return
            except (BackupError, ApiError) as error:
                failing_since = failing_since or began
                self._record_failure(error, is_lasting=began - failing_since > NODE_WAIT_SECONDS)
                pause, self._is_prepared = retry_seconds(error, began), False
                if isinstance(error, BackupError) and error.reason is Reason.CLAIM_IN_USE:
                    pause = 1.0  # a node that has returned is still unmounting its volumes
            await asyncio.sleep(pause)

    def _record_failure(self, error: BackupError | ApiError, *, is_lasting: bool) -> None:
        """A replica keeps its place if its kubelet is only too old, because an upgrade reaches the workers last."""
        is_full = isinstance(error, BackupError) and error.reason is Reason.LIMIT_EXCEEDED
        is_unfit = isinstance(error, Unavailable | Forbidden) and self._target != self._work.group.replica
        for progress in self._work.progress.values():
            if progress.errors.get(COPY) != str(error):
                log.info("cannot copy %s to node %s: %s", self._work.group.key, self._target, error)
            progress.errors[COPY] = str(error)
            if self._target and (is_lasting or is_full or is_unfit):
                progress.refusals[self._target] = monotonic() + NODE_WAIT_SECONDS, str(error)

    async def _update(self) -> float:
        """Make one pass, and return the seconds until the next."""
        began, work = monotonic(), self._work
        if not (self._is_prepared and self._target):
            await self._prepare()
        if not self._target:
            return INTERVAL
        source, target = (work.copies(node, is_routine=True) for node in (work.group.node, self._target))
        if await self._confirm(source, target, Role.ACTIVE):
            return until_next_pass(monotonic(), INTERVAL)
        wait = await work.passes.run(work.group.key, self._target, began, lambda turn: self._send(source, target, turn))
        return until_next_pass(began, stretched(INTERVAL, wait, [_LOSS_SECONDS]))

    async def switch(self) -> None:
        """Stop the use of the volumes, send their last difference, and let the target take their place."""
        try:
            await self._switch()
        except ChangedError:
            raise
        except (BackupError, ApiError) as error:
            self._record_failure(error, is_lasting=False)
            raise

    async def _switch(self) -> None:
        work = self._work
        await self._prepare()
        source, target = work.copies(work.group.node), work.copies(self._target)
        await for_each(self._volumes, lambda volume: _once_unmounted(lambda: source.close(volume)))
        copy = await self._confirm(source, target, Role.CLOSED) or await self._send(source, target, Turn())
        await for_each(self._volumes, lambda volume: target.promote(volume, copy))
        await work.records.change_each(self._records, lambda record: handed_over(record, self._target))

    async def send_last_writes(self) -> None:
        """Send one more copy from a node whose Pods have stopped."""
        source, target = self._work.copies(self._work.group.node), self._work.copies(self._target)
        if not await self._confirm(source, target, Role.ACTIVE):
            await self._send(source, target, Turn())

    def _copier(self, source: NodeCopies, target: NodeCopies) -> InstantCopier:
        return InstantCopier(source, target, {volume: volume for volume in self._volumes}, self._prefix)

    async def _confirm(self, source: NodeCopies, target: NodeCopies, role: Role) -> str:
        """Return the replica's last copy if that still has all writes, and otherwise ""."""
        time, (ours, theirs) = utc_now(), await asyncio.gather(*(self._listings(end) for end in (source, target)))
        if any(each.role is not role for each in ours):  # a request of an earlier job has arrived late
            raise BackupError(f"a volume has changed its role on {source.node}")
        if any(each.role is not Role.REPLICA for each in theirs):
            raise BackupError(f"the volumes on node {target.node} are not replicas")
        common = [name for name in ours[0].names if all(name in each.names for each in (*ours, *theirs))]
        last = next((name for name in reversed(common) if name.startswith(self._prefix)), "")
        if not last or not await has_same_files(source, self._volumes, last):
            return ""
        await self._record_complete(time)
        await self._copier(source, target).send_history()
        return last

    async def _listings(self, copies: NodeCopies) -> list[Listing]:
        return await for_each(self._volumes, copies.listing)

    async def _send(self, source: NodeCopies, target: NodeCopies, turn: Turn) -> str:
        copier, time, key = self._copier(source, target), utc_now(), self._work.group.key
        sent = await send_new_copy(copier, key.namespace, turn)
        log.debug("sent %d bytes of %s, after a pause of %.3f s", sent.bytes, key, sent.taken.pause)
        self._work.passes.record_sent(key, sent.bytes)
        await self._record_complete(time)
        await copier.send_history()
        await asyncio.gather(
            source.prune(self._volumes, self._prefix, [sent.name]),
            target.prune(self._volumes, REPLICA_PREFIX, [sent.name]),
        )
        return sent.name

    async def _record_complete(self, time: dt.datetime) -> None:
        if any(record.replica != self._target for record in self._records.values()):
            self._records = await self._change(lambda record: replace(record, replica=self._target))
            self._work.report("Normal", "Replicated", f"Node {self._target} has a complete replica.")
        for progress in self._work.progress.values():
            progress.complete_until = time

    async def _change(self, change: Callable[[Record], Record]) -> dict[str, Record]:
        return await self._work.records.change_each(self._records, change)

    async def _prepare(self) -> None:
        """Give both nodes' directories their roles, and delete the copies that failed updates have left."""
        work, source = self._work, self._work.copies(self._work.group.node)
        await self._open(source)
        if self._target:
            target = work.copies(self._target)
            for member in work.group.members:
                await target.create_replica(member.name, capacity_bytes(member.volume or {}))
            await settle(work, self._target, self._records)
            ours, theirs = await asyncio.gather(self._listings(source), self._listings(target))
            complete = [
                copy.name for copy in await target.complete(self._volumes) if copy.name.startswith(self._prefix)
            ]
            if not complete and any(record.replica == self._target for record in self._records.values()):
                self._records = await self._change(lambda record: replace(record, replica=""))  # its disk is new
            kept = set(complete[-1:]).union(
                *(resumable(own.names, other) for own, other in zip(ours, theirs, strict=True))
            )
            needed = tuple(prefix_for(source.node, node) for node in work.group.others if node != self._target)
            kept |= {name for each in ours for name in each.names if name.startswith(needed)}
            await source.prune(self._volumes, REPLICA_PREFIX, kept)
            await target.prune(self._volumes, self._prefix, kept)
        self._is_prepared = True

    async def _open(self, source: NodeCopies) -> None:
        """Open the volumes that an unfinished switch has closed, unless another node has newer files."""
        listings = {volume: await listing_or_none(source, volume) for volume in self._volumes}
        for volume, listing in listings.items():
            if listing is not None and listing.role is not Role.REPLICA:
                self._work.progress[volume].errors.pop(FILES, None)
            if listing is None or listing.role is not Role.ACTIVE:
                await follow_files(self._work, volume, self._records[volume], listing)
            if listing is None or listing.role is Role.REPLICA:
                why = f"node {source.node} lacks the files of volume {volume}"
                self._work.progress[volume].errors[FILES] = why
                raise BackupError(why)
        if closed := {name: each.token for name, each in listings.items() if each and each.role is Role.CLOSED}:
            self._records = await self._change(lambda record: replace(record, revision=record.revision + 1))
            await for_each(closed, lambda volume: source.open(volume, closed[volume]))


async def _once_unmounted(request: Callable[[], Awaitable[None]]) -> None:
    """A kubelet unmounts a Pod's volumes a moment after the Pod has ended."""
    wait = Wait(_UNMOUNT_SECONDS, _UNMOUNT_POLL_SECONDS)
    while True:
        try:
            return await request()
        except BackupError as error:
            if error.reason is not Reason.CLAIM_IN_USE or not await wait.pause():
                raise
