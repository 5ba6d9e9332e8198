"""Stops federated workloads and hands them over, with policies and the operation's order. Steps can be repeated."""

from collections.abc import Collection, Iterable, Sequence

from cluster.data.kinds import SCHEDULES
from cluster.data.safeguards import Proof
from federation.api.records.orders import Stop, Switch
from federation.api.refs import Ref
from federation.applications.operations.moves.policies import Move, Mover, PolicyChange, refs_of, subject_of
from federation.applications.operations.moves.state import MoveState
from federation.applications.operations.switching import switch, wait_for_fence
from federation.migration.pinned_policies import clusters_of
from federation.migration.progress import Placed, Unfinished, read_placement, until
from federation.migration.promote import Refused
from federation.placement.tenancy.author_rights import FOR_TENANT

_DEPENDENCIES = ("ConfigMap", "Secret", "ServiceAccount", "PersistentVolumeClaim")
"""Other workloads can keep these in a cluster."""


class FederatedObjects:
    def __init__(self, state: MoveState) -> None:
        self._state, self._context, self._federation = state, state.context, state.context.federation
        self._record, self._seconds = state.record, state.seconds
        self._templates, self._source, self._target = state.record.templates, state.source.name, state.target.name
        self._mover = Mover(self._federation, FOR_TENANT) if state.is_tenant else Mover(self._federation)
        self._move = Move(self._source, self._target, self._templates.policies)

    async def wait_until_target_is_standby(self) -> None:
        """Wait until only this move writes to the target. Raises Refused unless the source has the current data."""

        def lacks(placed: Placed) -> str:
            if placed.data and (cluster := placed.data.cluster) not in ("", self._source):
                raise Refused(f"{placed.ref} has failed over to {cluster}")
            return f"{placed.ref} is still in {self._target}" if placed.holds(self._target) else ""

        namespace = self._record.request.namespace
        schedules = [Ref(SCHEDULES.group, SCHEDULES.kind, namespace, name) for name in self._templates.schedules]
        await until(self._federation, schedules, lacks, self._seconds)

    async def stop_in(self, cluster: str, only: Iterable[Ref] | None = None) -> None:
        """Stop the workloads in this cluster, and in no other."""
        refs = list(self._templates.stopped if only is None else only)
        stops = {(stop.group, stop.kind, stop.name): stop for stop in self._context.operation.status.order.stopped}
        stops |= {(ref.group, ref.kind, ref.name): Stop(ref.kind, ref.name, (cluster,), ref.group) for ref in refs}
        await self._context.order(stopped=tuple(stops.values()))

    async def prepare(self) -> None:
        """Place Services and dependencies in both clusters."""
        if others := self._move.others:
            await self._allow_start_in(self._target, others)
            await self._put(self._move, others, both=True)
            await until(self._federation, refs_of(others), lambda placed: placed.lacks(self._target), self._seconds)
            await self._state.report(f"{subject_of(others)} in {self._source} and {self._target}.")

    async def hand_over(self) -> None:
        await self._allow_start_in(self._target, self._move.policies)
        await self._put(self._move, self._move.workloads, both=False)
        if why := await wait_for_fence(self._context, self._templates.schedules):
            await self._state.report(f"Warning: {why}.")
        await self._switch(Switch(self._target, Proof.STOPPED))
        await self.stop_in(self._source)

    async def obstacle(self) -> str:
        """Return what the target still lacks. Raises Unfinished if it has rejected an object."""
        for ref in (*refs_of(self._move.workloads), *self._templates.followers):
            placed = await read_placement(self._federation, ref)
            why = placed.lacks(self._target)
            # The Pods of a stopped application are watched in the target itself.
            if why and (self._record.request.keeps_running or (placed.record and self._target not in placed.assigned)):
                return why
        return ""

    async def finish(self) -> None:
        await self._wait_until_unassigned(self._source, self._templates.stopped)
        if not (policies := self._move.policies):
            return
        await self._put(self._move, self._move.others, both=False)

        def lacks(placed: Placed) -> str:
            return f"{placed.ref} is still in {self._source}" if placed.holds(self._source) else ""

        try:
            await until(self._federation, refs_of(policies), lacks, self._seconds)
        except Unfinished as error:
            await self._state.report(f"{error}. The federation continues to remove it.")
        else:
            await self._state.report(f"{subject_of(policies)} removed from {self._source}.")

    async def hand_back(self, proof: Proof, *, leaves_writes: bool) -> None:
        """Start the source. The target stays stopped until the operation ends."""
        await self._allow_start_in(self._source, self._move.policies)
        # Pin first. Without a pin, a workload would stay in the target, and other objects would be orphaned there.
        changed = self._move.policies if self._record.has_handed_over else self._move.others
        await self._put(Move(self._source, self._source, ()), changed, both=True)
        if self._record.has_handed_over:
            await self._switch(Switch(self._source, proof, leaves_writes=leaves_writes))
        await self.stop_in(self._target)

    async def release(self) -> None:
        """Wait until the target has lost what the move gave it, and restore the policies."""

        def runs_nowhere(placed: Placed) -> str:
            is_waiting = placed.record is not None and placed.record.tombstones and not placed.assigned
            return placed.lacks(self._source) if is_waiting else ""

        if self._record.has_handed_over:
            await self._wait_until_unassigned(self._target, self._templates.stopped)
            await until(self._federation, self._templates.stopped, runs_nowhere, self._seconds)
        added = refs_of([change for change in self._move.policies if self._target not in clusters_of(change.pinned)])
        await self._wait_until_unassigned(self._target, [ref for ref in added if ref.kind not in _DEPENDENCIES])
        await self._mover.restore_policies(self._move)

    async def _allow_start_in(self, cluster: str, policies: Sequence[PolicyChange]) -> None:
        """Without this order, a workload with claims stays where its data was, whatever its policy says."""
        refs = [ref for ref in refs_of(policies) if ref.kind not in _DEPENDENCIES]
        await self._context.order(handed_over=tuple(Stop(ref.kind, ref.name, (cluster,), ref.group) for ref in refs))

    async def _put(self, move: Move, policies: Sequence[PolicyChange], *, both: bool) -> None:
        await self._state.report(*await self._mover.put(move, policies, self._seconds, both=both))

    async def _wait_until_unassigned(self, cluster: str, refs: Collection[Ref]) -> None:
        def lacks(placed: Placed) -> str:
            return f"{placed.ref} is still assigned to {cluster}" if cluster in placed.running else ""

        await until(self._federation, refs, lacks, self._seconds)

    async def _switch(self, wanted: Switch) -> None:
        """Make the cluster's claims the current data. No other operation can have changed that, but a recovery can."""
        current = {state.cluster for name in self._templates.schedules if (state := self._context.data(name))}
        if current - {self._source, self._target}:
            await self._state.report("Warning: the current data is in another cluster, and stays there.")
        elif current - {wanted.cluster} or self._context.operation.status.order.switch:
            await switch(self._context, {self._context.operation.namespace: wanted})
