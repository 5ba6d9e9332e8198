"""
Runs, resumes and rolls back a move that stops the application in the source before it starts in the target.

See federation/decisions/0031-moves-with-data.md.
"""

import contextlib
from collections.abc import Callable, Collection
from dataclasses import dataclass

from cluster.backups.errors import BackupError
from cluster.backups.stopping import start_workloads, stop_workloads, wait_until_unused
from cluster.backups.volumes import Volumes, remove_copy_pods
from cluster.backups.waiting import wait_until
from cluster.client.rest import ApiClient
from cluster.clock import monotonic
from cluster.machinery.status_errors import ApiError, NotFound
from federation.api.refs import Ref, ref_of
from federation.api.resources import CLUSTERS
from federation.errors import FederateError
from federation.migration.cutover import claims, member_objects
from federation.migration.cutover.federated_objects import EVERYWHERE, FederatedObjects
from federation.migration.cutover.findings import Findings
from federation.migration.cutover.member_objects import MemberObjects, read_moving
from federation.migration.cutover.plan import change_since_plan
from federation.migration.cutover.record import Journal, MoveRecord, Stage
from federation.migration.cutover.site import Site
from federation.migration.cutover.target_checks import check_target
from federation.migration.cutover.transfer import Transfer, copy, copy_while_running
from federation.migration.cutover.workloads import Workloads
from federation.migration.move import Mover
from federation.migration.progress import Unfinished
from federation.migration.promote import Refused
from federation.placement.members import member_of

FAILURES = (Refused, Unfinished, BackupError, ApiError, FederateError, OSError)


class RolledBack(Exception):
    """The move has failed, and the application runs in the source. Any other error leaves the move unfinished."""


def describe(error: Exception) -> str:
    text = f"{error.what}: {error.why}" if isinstance(error, FederateError) else str(error)
    return text.rstrip(".") or "a request timed out"


@dataclass
class Cutover:
    federation: ApiClient
    journal: Journal
    source: Site
    target: Site
    transfer: Transfer
    seconds: float
    """The timeout of each wait. Copies have none."""
    report: Callable[[str], None]
    downtime: float | None = None
    """Seconds from the stop until the target was ready, if one run did both."""
    _stopped_at: float | None = None
    _is_target_unused: bool = False
    """This run has watched the target from its start, and has seen no container with a copied claim."""

    @property
    def _record(self) -> MoveRecord:
        return self.journal.record

    @property
    def _federated(self) -> FederatedObjects:
        return FederatedObjects(Mover(self.federation, self.report), self._record, self.seconds)

    async def run(self) -> None:
        """Continue from the recorded stage. Raises RolledBack, or one of FAILURES."""
        await self.journal.update(runs=self._record.runs + 1)
        try:
            objects = None
            if not self._record.has_handed_over:
                await self._federated.pause_failover()
            if self._record.stage == Stage.CLEARING:
                await self._clear_target()
            if self._record.stage == Stage.PREPARING:
                await self._prepare_target()
            if not self._record.has_handed_over:
                objects = await self._copy_and_stop()
                await self.journal.update(stage=Stage.STARTING, has_handed_over=True)
                self._is_target_unused = True
            if self._record.stage == Stage.STARTING:
                await self._start_target(objects or await read_moving(self.source, self._record.request))
        except FAILURES as error:
            self.report(f"The move has failed: {describe(error)}.")
            if self._record.has_handed_over and await self._may_have_new_data():
                raise
            await self.roll_back(leave_data=True)
            raise RolledBack(describe(error)) from error
        if not self._record.has_ended:
            await self._finish()
        await self._end()

    async def _clear_target(self) -> None:
        await self._federated.stop_in(self.target.name)  # a failover must not start on an incomplete copy
        await member_objects.remove_left_behind(self.target, self._record.request, self.seconds)
        await claims.set_stale_claims_aside(self.target, self._record, self.seconds)
        await self.journal.update(stage=Stage.PREPARING)

    async def _prepare_target(self) -> None:
        request, findings = self._record.request, Findings()
        objects = await read_moving(self.source, request)
        await member_objects.create_prerequisites(self.source, self.target, objects)
        await claims.create_claims(self.source, self.target, self._record)
        if objects.all:  # now with the policies of the namespace, and without the objects of an earlier move
            await check_target(findings, self.target, request, objects)
        if findings.blockers:
            raise Refused("; ".join(findings.blockers))
        await self._federated.prepare()

    async def _copy_and_stop(self) -> MemberObjects:
        """Return the objects of the stopped source."""
        if self._record.claims.groups:
            async with self.transfer.mount(self.target, self._record, writable=True) as writer:
                await self._take_volumes(writer)
                if self._record.claims.exclusive or self._record.stage == Stage.STOPPING:
                    await self._stop_source()
                async with self.transfer.mount(self.source, self._record) as reader:
                    if self._record.stage == Stage.COPYING:
                        await copy_while_running(reader, writer, self.report)
                        await self._stop_source()
                    await copy(reader, writer, self.report, live=False)
        else:
            await self._stop_source()
        objects = await read_moving(self.source, self._record.request)
        if change := change_since_plan(
            self._record, objects, await self.source.workloads(), await self.source.claims()
        ):
            raise Refused(f"in {self.source.name}, {change}")
        return objects

    async def _take_volumes(self, writer: Volumes) -> None:
        if self._record.stage == Stage.PREPARING:
            if used := await writer.claims_with_data():
                raise Refused(f"claim {used[0]} in {self.target.name} already has files, which the move would replace")
            await claims.mark_incomplete(self.target, self._record, incomplete=True)
            await self.journal.update(stage=Stage.COPYING)
        await claims.require_incomplete(self.target, self._record)

    async def _stop_source(self) -> None:
        if self._record.stage != Stage.STOPPING:
            await self.journal.update(stage=Stage.STOPPING)
            self._stopped_at = monotonic()
        await self._stop(self.source)

    async def _stop(self, site: Site) -> None:
        """Let scheduled Jobs finish while the rest still runs. Then stop operators before the workloads they own."""
        self.report(f"Stopping the application in {site.name}.")
        refs = set(self._record.workloads)
        scheduled = {ref for ref in refs if ref.kind == "CronJob"}
        owned = {
            ref_of(obj) for obj in (await self._observe(site)).among(refs) if obj["metadata"].get("ownerReferences")
        }
        for batch in filter(None, (scheduled - owned, refs - scheduled - owned, owned)):
            await self._stop_batch(site, batch)
        await wait_until_unused(site.client, site.namespace, self._record.claims.copied, self.seconds)

    async def _stop_batch(self, site: Site, refs: Collection[Ref]) -> None:
        federated = set(self._record.templates.stopped).intersection(refs)
        await self._federated.stop_in(EVERYWHERE, federated)
        await stop_workloads(site.client, (await site.workloads()).among(set(refs) - federated))

        async def obstacle() -> str:
            why = (await self._observe(site)).why_running(refs)
            return why and f"{why} in {site.name}"

        await wait_until(obstacle, self.seconds)

    async def _start_target(self, objects: MemberObjects) -> None:
        self.report(f"Starting the application in {self.target.name}.")
        await claims.mark_incomplete(self.target, self._record, incomplete=False)
        await self._federated.hand_over()
        await member_objects.create_all(self.target, objects, self._record.request)

        async def obstacle() -> str:
            running = await self._observe(self.target)
            why = running.why_unready(self._record.awaited)
            return await self._federated.obstacle() or (why and f"in {self.target.name}, {why}")

        await wait_until(obstacle, self.seconds)
        self.downtime = None if self._stopped_at is None else round(monotonic() - self._stopped_at, 1)
        after = "" if self.downtime is None else f", {self.downtime} s after it began to stop"
        self.report(f"The application is ready in {self.target.name}{after}.")

    async def _may_have_new_data(self) -> bool:
        await self._observe(self.target)
        return not self._is_target_unused

    async def _observe(self, site: Site) -> Workloads:
        running = await site.workloads()
        if site is self.target and running.may_have_written(self._record.claims.copied):
            self._is_target_unused = False
        return running

    async def _finish(self) -> None:
        await self.journal.update(stage=Stage.FINISHING)
        record = self._record
        await self._federated.finish()
        if await self._is_reachable(self.target):
            await claims.use_claims(self.target, record)
        if await self._is_reachable(self.source):
            objects = await read_moving(self.source, record.request)
            await member_objects.leave_behind(self.source, objects.namespaced, record.request)
            await claims.retain_claims(self.source, record)
        else:
            self.report(f"Warning: {self.source.name} is lost, so its stopped objects were not labeled.")
        self.transfer.remove(record)
        if record.claims.moved:
            self.report(f"The old data is retained in {self.source.name}: see `federate retained list`.")

    async def _end(self) -> None:
        await self.journal.update(has_ended=True)
        await self._federated.resume_failover()
        await self.journal.delete()

    async def roll_back(self, *, leave_data: bool) -> None:
        """Start the source again, with the target's changes unless `leave_data` is set. Raises one of FAILURES."""
        if self._record.stage == Stage.FINISHING:
            raise Refused(f"the application already runs in {self.target.name}: finish the move, and then move it back")
        await self.journal.update(runs=self._record.runs + 1)
        if not self._record.has_ended:
            await self._undo(leave_data=leave_data)
        await self._end()

    async def _undo(self, *, leave_data: bool) -> None:
        self.report(f"Rolling back to {self.source.name}.")
        was_unused = self._is_target_unused
        is_abandoned = leave_data and not was_unused and not await self._is_reachable(self.target)
        if self._record.stage in (Stage.STARTING, Stage.RETURNING):
            await self.journal.update(stage=Stage.RETURNING)
            if not is_abandoned:
                await self._stop(self.target)
            if was_unused and not self._is_target_unused:
                leave_data = False  # it started after the move had given up
            if self._record.returned or (self._record.claims.groups and not leave_data):
                await self._copy_back()
        await self.journal.update(stage=Stage.UNDOING)
        await self._start_source()
        if is_abandoned:
            self.report(f"Warning: {self.target.name} is lost. If it returns, delete its copy of the application.")
        else:
            await self._clean_target()
        record = self._record
        await self._federated.release(has_handed_over=record.has_handed_over)
        if record.returned:
            location = self.transfer.repository_of(record).location
            self.report(f"The data that {self.source.name} had before is kept in the restic repository {location}.")
        else:
            self.transfer.remove(record)

    async def _copy_back(self) -> None:
        self.report(f"Copying the data from {self.target.name} back to {self.source.name}.")
        await wait_until_unused(self.source.client, self.source.namespace, self._record.claims.copied, 0)
        async with self.transfer.mount(self.source, self._record, writable=True) as writer:
            if not self._record.returned:
                await writer.back_up(["before-rollback"], live=False)
                async with self.transfer.mount(self.target, self._record) as reader:
                    snapshots = await reader.back_up(live=False)
                await wait_until_unused(self.target.client, self.target.namespace, snapshots, 0)
                await self.journal.update(returned=snapshots)
            await writer.restore(self._record.returned)

    async def _start_source(self) -> None:
        record, source = self._record, self.source
        await self._federated.hand_back(has_handed_over=record.has_handed_over)
        own = set(record.workloads) - set(record.templates.stopped)
        if not own and not await self._is_reachable(source):
            return  # the federation starts its workloads when the source returns, or fails them over
        workloads = (await source.workloads()).among(own) if own else []
        # A labeled workload shows that the record is outdated: its move has finished.
        await start_workloads(source.client, [obj for obj in workloads if not member_objects.is_left_behind(obj)])
        try:
            await remove_copy_pods(source.client, source.namespace)
        except FAILURES as error:  # if the source has just been lost, its failover waits for this rollback
            self.report(f"Warning: copy Pods may remain in {source.name}: {describe(error)}.")
        else:
            self.report(f"The application was started in {source.name}.")

    async def _clean_target(self) -> None:
        record, target = self._record, self.target
        await remove_copy_pods(target.client, target.namespace)
        if record.has_handed_over:
            remaining = await member_objects.read_existing(self.source, record.request)
            created = set(map(ref_of, member_objects.moving(remaining, record.request)))
            copies = [
                obj for obj in await member_objects.read_existing(target, record.request) if ref_of(obj) in created
            ]
            await member_objects.leave_behind(target, copies, record.request)
        await claims.discard_copies(target, record, self.seconds)

    async def _is_reachable(self, site: Site) -> bool:
        with contextlib.suppress(NotFound):
            return member_of(await self.federation.get(CLUSTERS, site.name)).reachable
        return False
