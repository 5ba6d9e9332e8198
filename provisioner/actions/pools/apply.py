"""Add, replace and remove the members of node pools, recording each step before and after it runs."""

import asyncio
import contextlib
import dataclasses
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial

from cluster.api import resources
from cluster.machinery.status_errors import ApiError, NotFound
from inventory.pools.model import MemberState, NodePool, NodePools, PoolMember
from provisioner.actions.admin_client import admin_client
from provisioner.actions.cluster.cloud import TRYING_FALLBACK, with_fallback_placement
from provisioner.actions.cluster.observe import is_stored
from provisioner.actions.describe import DescribedCluster, describe_record, hosts_named
from provisioner.actions.lost_data.find import find_losses, mark_losses
from provisioner.actions.nodes.add import add_nodes
from provisioner.actions.nodes.master_taints import master_taint_step
from provisioner.actions.nodes.remove import Removal
from provisioner.actions.pools.plan import forget_action, join_action, leave_action, pool_action
from provisioner.actions.settings.roll_out import api_is_ready, roll_out_settings
from provisioner.errors import ProvisionError
from provisioner.execution.actions import Action, Difference
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step, run_and_check, step_for
from provisioner.machines.base import MachineState
from provisioner.machines.registry import cloud_of
from provisioner.operations.node_replicas import planned_changes
from provisioner.operations.node_taints import taint_actions
from provisioner.operations.node_traffic import return_to_service
from provisioner.operations.node_volumes import find_data
from provisioner.phases.connect import connect_reachable_hosts, disconnect
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.health_gate import wait_serving
from provisioner.phases.join_nodes import label_nodes, not_ready
from provisioner.pools.record import recorded_context, unfinished_pools, with_pools, without_hosts
from provisioner.pools.scaling import with_resized_pools
from provisioner.pools.steps import (
    Join,
    Leave,
    abandoned,
    after_steps,
    remaining_steps,
    with_members,
)
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord

DRAIN_TIMEOUT = 300.0  # seconds
API_TIMEOUT = 30.0  # seconds that `provision cluster` waits for the API while it plans

Claims = Mapping[str, Sequence[str]]
"""Member name -> the claims whose data would be lost with it."""


def _report_billing(run: Run, members: Sequence[PoolMember]) -> None:
    if run.spec.provider.is_cloud and not cloud_of(run.spec.provider).is_hypervisor and not members[0].cause:
        run.progress.line(
            f"warning: the machines of {', '.join(member.name for member in members)} are billed if they were created. "
            f"Run again to continue, or scale pool {members[0].pool} down or restore its settings to delete them."
        )


class PoolUpdater:
    """Plans the actions that bring pools to their desired state. Their steps work on the stored record."""

    def __init__(
        self,
        home: ClusterHome,
        new_run: Callable[[DescribedCluster], Run],
        *,
        drain_timeout: float = DRAIN_TIMEOUT,
        delete_volumes: bool = False,
    ) -> None:
        """`new_run` creates a run. Each step needs its own, because the hosts change."""
        self._home, self._new_run = home, new_run
        self._drain_timeout, self._delete_volumes = drain_timeout, delete_volumes
        self.added: list[str] = []
        self.removed: list[str] = []

    @property
    def record(self) -> ClusterRecord:
        record = self._home.read_record()
        assert record is not None  # noqa: S101 - it is stored before any member is created
        return record

    async def plan_pool(self, builder: PlanBuilder, wanted: ClusterRecord, pool: NodePool) -> None:
        """Add the actions for one pool of `wanted`. Raises ProvisionError if they would delete data without consent."""
        if wanted != self.record:
            action = pool_action(self.record.pools.pool(pool.name), pool)
            builder.add(
                action, run_and_check(partial(self._update, wanted, pool), partial(is_stored, self._home, wanted))
            )
        lost = await self.find_lost(wanted, wanted.pools.members_of(pool.name))
        async for action, step in self._steps(wanted, [pool], partial(self._find_data, wanted, lost=lost), lost):
            builder.add(action, step)

    async def remaining_steps(self, wanted: ClusterRecord) -> list[tuple[Action, Step]]:
        """Like `plan_pool`, for all pools. They follow the phases of `provision cluster`, which repair lost members."""

        async def find_data_if_possible(members: Sequence[PoolMember]) -> Claims:
            with contextlib.suppress(ApiError, OSError):  # `leave` checks again, once the API is repaired
                async with asyncio.timeout(API_TIMEOUT):
                    return await self._find_data(wanted, members)
            return {}

        pools = [pool for pool in wanted.pools.pools if pool.name in unfinished_pools(self._home.name, wanted)]
        return [planned async for planned in self._steps(wanted, pools, find_data_if_possible, ())]

    async def find_abandoned(self, wanted: ClusterRecord) -> list[PoolMember]:
        """Return the unwanted members that never joined or are half removed, which a repair would only re-create."""
        unwanted = abandoned(wanted.pools, recorded_context(self._home.name, wanted))
        leaving = [member for member in wanted.pools.members if member.state is MemberState.LEAVING]
        if not wanted.quorum_formed or not (unwanted or leaving):
            return unwanted
        async with self._running(wanted) as run:
            if not await api_is_ready(run):  # the repair must come first
                return []
            hosts = hosts_named(run.spec, [member.name for member in leaving])
            states = await asyncio.to_thread(run.provider.observe, hosts)
        given_up = [member for member in leaving if member.cause or states[member.name] is MachineState.ABSENT]
        members = [*unwanted, *given_up]
        self._require_consent(members, await self._find_data(wanted, members))
        return members

    async def plan_discarding(self, builder: PlanBuilder, members: Sequence[PoolMember]) -> None:
        joined = [member for member in members if member.state is MemberState.LEAVING]
        down = await self.find_down(self.record, joined) if joined else []
        replicas = await self._replica_changes([member.name for member in joined], down)
        for member in members:
            action = leave_action(member, replicas=replicas.get(member.name, ()))
            builder.add(action, step_for(self.leave, self._has_left, member))

    async def _replica_changes(
        self, leaving: Collection[str], dead: Collection[str], new_nodes: int = 0
    ) -> Mapping[str, Sequence[Difference]]:
        """Return nothing if the API does not respond, because `provision cluster` may be about to repair it."""
        with contextlib.suppress(OSError):
            async with asyncio.timeout(API_TIMEOUT):
                return await planned_changes(self._home.path / "admin.conf", leaving, dead, new_nodes)
        return {}

    async def _steps(
        self,
        wanted: ClusterRecord,
        pools: Sequence[NodePool],
        find_data: Callable[[Sequence[PoolMember]], Awaitable[Claims]],
        lost: Collection[str],
    ) -> AsyncIterator[tuple[Action, Step]]:
        state, context = wanted.pools, recorded_context(self._home.name, wanted)
        all_leaving, new_nodes = list[str](), 0
        for pool in pools:
            with_data = await find_data(state.members_of(pool.name))
            steps = list(remaining_steps(state, pool, dataclasses.replace(context, lost=lost, with_data=with_data)))
            state = after_steps(state, steps)
            leaving = [step.member for step in steps if isinstance(step, Leave)]
            data = await find_data(leaving)
            self._require_consent(leaving, data)
            all_leaving += [member.name for member in leaving]
            new_nodes += sum(len(step.members) for step in steps if isinstance(step, Join))
            replicas = await self._replica_changes(all_leaving, lost, new_nodes) if leaving else {}
            for step in steps:
                if isinstance(step, Join):  # the first member's action joins them all together
                    join = partial(self.join, step.members)
                    for new in step.members:
                        yield join_action(new), Step(join, partial(self._has_joined, new))
                else:
                    old = step.member
                    leave = Step(partial(self.leave, old, is_lost=old.name in lost), partial(self._has_left, old))
                    yield leave_action(old, data.get(old.name, ()), replicas.get(old.name, ())), leave
            if pool.removing:
                yield forget_action(pool), step_for(self._forget, self._is_forgotten, pool)

    async def _update(self, wanted: ClusterRecord, pool: NodePool) -> None:
        """Apply the pool's labels and taints to its members, then store it."""
        async with self._running(wanted) as run:
            previous = describe_record(self._home, self.record)
            members = hosts_named(run.spec, [member.name for member in wanted.pools.members_of(pool.name)])
            if changed := [host for host in members if host not in previous.hosts]:
                await connect_reachable_hosts(run, changed)
                await gather_facts(run, [host for host in changed if host.name in run.transports])
                await roll_out_settings(run, previous)
            async with admin_client(run) as client:
                for action in taint_actions(previous, run.spec):
                    await master_taint_step(run, client, action).do()
                nodes = {node["metadata"]["name"] for node in (await client.list(resources.NODES))["items"]}
                await label_nodes(client, run.narrowed(host for host in members if host.name in nodes).spec)
        self._home.write_record(wanted)

    async def find_lost(self, record: ClusterRecord, members: Sequence[PoolMember]) -> set[str]:
        """A member is lost only if the provider and the API agree, because credentials may be for another account."""
        down = await self.find_down(record, [member for member in members if member.state is not MemberState.JOINING])
        if not down:
            return set()
        async with self._running(record) as run:
            states = await asyncio.to_thread(run.provider.observe, hosts_named(run.spec, down))
        return {name for name in down if states[name] is MachineState.ABSENT}

    async def find_down(self, record: ClusterRecord, members: Sequence[PoolMember]) -> list[str]:
        """Return the names of the members whose Nodes are missing or not Ready."""
        async with self._running(record) as run, admin_client(run) as client:
            spec = run.narrowed(hosts_named(run.spec, [member.name for member in members])).spec
            return list(not_ready(spec, (await client.list(resources.NODES))["items"]))

    async def _find_data(
        self, record: ClusterRecord, members: Sequence[PoolMember], lost: Collection[str] = ()
    ) -> Claims:
        if not (members and record.quorum_formed):
            return {}
        async with self._running(record) as run, admin_client(run) as client:
            holders = await find_data(client, [member.name for member in members], lost)
        return {host: sorted(map(str, kept)) for host, kept in holders.items()}

    def _require_consent(self, leaving: Sequence[PoolMember], data: Claims) -> None:
        holders = sorted((member for member in leaving if member.name in data), key=lambda member: member.name)
        if holders and not self._delete_volumes:
            listed = "; ".join(f"{member.name} has {', '.join(data[member.name])}" for member in holders)
            raise ProvisionError(
                f"changing pool {holders[0].pool} would delete data",
                why=f"the data of these claims exists only on nodes that would be removed: {listed}",
                next_step="Move the claims with `provision nodes move-volume`, or make the change with "
                "`provision pools` and --delete-volumes. No data was deleted.",
            )

    async def join(self, members: Sequence[PoolMember]) -> None:
        record = with_pools(self.record, with_members(self.record.pools, members))
        while True:
            async with self._running(record) as run:
                hosts = hosts_named(run.spec, [member.name for member in members])
                try:
                    await add_nodes(run, hosts, record, needs_all=not members[0].cause)
                except (ProvisionError, ExceptionGroup) as failure:
                    fallback = with_fallback_placement(self._home, DescribedCluster(run.spec, record), failure)
                    if fallback is None:
                        _report_billing(run, members)
                        raise
                    run.progress.line(TRYING_FALLBACK)
                    record = fallback.record
                    continue
                async with admin_client(run) as client:
                    for member, host in zip(members, hosts, strict=True):
                        if member.state is MemberState.LEAVING:
                            await return_to_service(client, host.name)
                        await wait_serving(run, client, host)  # no old node leaves for one that cannot run Pods
                break
        self._store_pools(with_members(record.pools, members, MemberState.READY))
        self.added += [member.name for member in members if member.state is MemberState.JOINING]

    async def _has_joined(self, member: PoolMember) -> bool:
        stored = self.record.pools.member(member.name)
        return stored is not None and stored.state is MemberState.READY

    async def leave(self, member: PoolMember, *, is_lost: bool = False) -> None:
        """Remove a member. If the autoscaler removes a lost one, its claims stay, and are marked as lost."""
        lost = [member.name] if is_lost else []
        data = {} if is_lost and member.cause else await self._find_data(self.record, [member], lost)
        self._require_consent([member], data)
        if member.state is MemberState.READY:
            self._store_pools(with_members(self.record.pools, [member], MemberState.LEAVING))
        after = without_hosts(self.record, [member.name], shrink=False)
        async with self._running(self.record) as run:
            leaving = hosts_named(run.spec, [member.name])
            if after.quorum_formed:
                may_be_dead = member.cause or member.state is MemberState.JOINING
                is_dead = is_lost or bool(may_be_dead and await self.find_down(self.record, [member]))
                if is_lost and member.cause:
                    async with admin_client(run) as client:
                        losses = await find_losses(run, client, dead=[member.name], connects=False)
                        await mark_losses(run, client, losses)
                if may_be_dead and is_dead:
                    # The machine may be half created, or may still run the Pods that are about to be force-deleted.
                    await run.provider.remove(leaving, run.progress.line)
                await Removal(run, leaving, after, dead=is_dead, data=data, drain_timeout=self._drain_timeout).execute()
            else:
                await run.provider.remove(leaving, run.progress.line)
                self._home.write_record(after)
        self.removed.append(member.name)

    async def keep(self, member: PoolMember) -> None:
        """Cancel the removal of a member whose machine exists."""
        async with self._running(self.record) as run, admin_client(run) as client:
            with contextlib.suppress(NotFound):
                await return_to_service(client, member.name)
        self._store_pools(with_resized_pools(self.record.pools, [member], MemberState.READY))

    async def _has_left(self, member: PoolMember) -> bool:
        return self.record.pools.member(member.name) is None

    async def _forget(self, pool: NodePool) -> None:
        pools = self.record.pools
        self._store_pools(
            dataclasses.replace(pools, pools=tuple(kept for kept in pools.pools if kept.name != pool.name))
        )

    async def _is_forgotten(self, pool: NodePool) -> bool:
        return self.record.pools.pool(pool.name) is None

    @contextlib.asynccontextmanager
    async def _running(self, record: ClusterRecord) -> AsyncIterator[Run]:
        run = self._new_run(DescribedCluster(describe_record(self._home, record), record))
        try:
            yield run
        finally:
            await disconnect(run)

    def _store_pools(self, pools: NodePools) -> None:
        self._home.write_record(with_pools(self.record, pools))
