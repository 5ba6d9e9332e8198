"""Stops federated workloads and hands them over, with policies and annotations. Each step can be repeated."""

import contextlib
from collections.abc import Collection, Iterable

from cluster.backups.kinds import SCHEDULES
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import NotFound
from federation.api.refs import Ref
from federation.migration.cutover.record import MoveRecord
from federation.migration.move import WORKLOAD_KINDS, Move, Mover, refs_of
from federation.migration.pinned_policies import clusters_of
from federation.migration.progress import Placed, read_placement, until
from federation.migration.promote import Refused
from federation.placement.data.requests import DATA_IN, MOVING, STOPPED_IN, paused_message

EVERYWHERE = "*"
_DEPENDENCIES = ("ConfigMap", "Secret", "ServiceAccount", "PersistentVolumeClaim")
"""Other workloads can keep these in a cluster."""


class FederatedObjects:
    def __init__(self, mover: Mover, record: MoveRecord, seconds: float) -> None:
        self._federation: ApiClient = mover.federation
        self._mover, self._record, self._seconds = mover, record, seconds
        self._templates, self._source, self._target = record.templates, record.request.source, record.request.target
        self._move = Move(self._source, self._target, record.templates.policies)
        namespace = record.request.namespace
        self._schedules = [Ref(SCHEDULES.group, SCHEDULES.kind, namespace, name) for name in record.templates.schedules]

    async def pause_failover(self) -> None:
        """Wait until only this move writes to the target. Raises Refused unless the source has the current data."""

        def lacks(placed: Placed) -> str:
            data = placed.data
            if data and (cluster := (data.restore or data).cluster) not in ("", self._source):
                raise Refused(f"{placed.ref} has failed over to {cluster}, or is about to")
            if data is None or data.message != paused_message(self._record.id):
                return f"the federation has not paused the failover of {placed.ref}"
            return f"{placed.ref} is still in {self._target}" if placed.holds(self._target) else ""

        for schedule in self._schedules:
            await self._annotate(schedule, MOVING, self._record.id)
        await until(self._federation, self._schedules, lacks, self._seconds)

    async def resume_failover(self) -> None:
        for schedule in self._schedules:
            await self._annotate(schedule, MOVING, None)

    async def stop_in(self, clusters: str | None, only: Iterable[Ref] | None = None) -> None:
        for ref in self._templates.stopped if only is None else only:
            await self._annotate(ref, STOPPED_IN, clusters)

    async def prepare(self) -> None:
        """Place Services and dependencies in both clusters."""
        await self._mover.put(self._move, self._move.others, self._seconds, both=True)
        await until(
            self._federation, refs_of(self._move.others), lambda placed: placed.lacks(self._target), self._seconds
        )

    async def hand_over(self) -> None:
        await self._mover.put(self._move, self._move.workloads, self._seconds, both=False)
        await self._declare_data_in(self._target)
        await self.stop_in(self._source)

    async def obstacle(self) -> str:
        """Return what the target still lacks. Raises Unfinished if it has rejected an object."""
        for ref in (*refs_of(self._move.workloads), *self._templates.followers):
            placed = await read_placement(self._federation, ref)
            why = placed.lacks(self._target)
            if why and placed.record is not None and self._target not in placed.assigned:
                return why
        return ""

    async def finish(self) -> None:
        await self._wait_until_unassigned(self._source, self._templates.stopped)
        await self.stop_in(None)
        if self._move.policies:
            await self._mover.leave_source(self._move, self._seconds)

    async def hand_back(self, *, has_handed_over: bool) -> None:
        """Start the source. The target stays stopped until `release`."""
        # Pin first. Without a pin, a workload would stay in the target, and other copies would be orphaned there.
        changed = self._move.policies if has_handed_over else self._move.others
        await self._mover.put(Move(self._source, self._source, ()), changed, self._seconds, both=True)
        if has_handed_over:
            await self._declare_data_in(self._source)
        await self.stop_in(self._target)

    async def release(self, *, has_handed_over: bool) -> None:
        def runs_nowhere(placed: Placed) -> str:
            is_waiting = placed.record is not None and placed.record.tombstones and not placed.assigned
            return placed.lacks(self._source) if is_waiting else ""

        if has_handed_over:
            await self._wait_until_unassigned(self._target, self._templates.stopped)
            await until(self._federation, self._templates.stopped, runs_nowhere, self._seconds)
        added = refs_of([change for change in self._move.others if self._target not in clusters_of(change.pinned)])
        await self._wait_until_unassigned(self._target, [ref for ref in added if ref.kind not in _DEPENDENCIES])
        await self._mover.restore_policies(self._move)
        await self.stop_in(None)

    async def _wait_until_unassigned(self, cluster: str, refs: Collection[Ref]) -> None:
        def lacks(placed: Placed) -> str:
            return f"{placed.ref} is still assigned to {cluster}" if cluster in placed.running else ""

        await until(self._federation, refs, lacks, self._seconds)

    async def _declare_data_in(self, cluster: str) -> None:
        """An operator may have declared the data in a third cluster. Both copies of the move are then stale."""
        for schedule in self._schedules:
            data = (await read_placement(self._federation, schedule)).data
            if data is None or data.cluster in (self._source, self._target):
                await self._annotate(schedule, DATA_IN, f"{cluster}/{self._record.id}")
            else:
                self._mover.report(f"Warning: the current data of {schedule} is in another cluster, and stays there.")

    async def _annotate(self, ref: Ref, key: str, value: str | None) -> None:
        kind = SCHEDULES if ref in self._schedules else WORKLOAD_KINDS[ref.group, ref.kind]
        patch = {"metadata": {"annotations": {key: value}}}
        with contextlib.suppress(NotFound):  # a deleted template neither runs nor fails over
            await self._federation.patch(kind, ref.name, patch, namespace=ref.namespace)
