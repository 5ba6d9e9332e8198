"""Add, replace and remove the members of node pools, recording each step before and after it runs."""

import asyncio
import contextlib
import dataclasses
from collections.abc import AsyncIterator, Callable, Sequence

from cluster.api import resources
from inventory.pools.model import MemberState, NodePool, NodePools, PoolMember
from provisioner.actions.action_log import admin_client
from provisioner.actions.cluster.cloud import TRYING_FALLBACK, with_fallback_placement
from provisioner.actions.describe import DescribedCluster, describe_record, hosts_named
from provisioner.actions.nodes.add import add_nodes
from provisioner.actions.nodes.plan import plan_removal
from provisioner.actions.nodes.remove import remove_nodes
from provisioner.actions.pools.plan import PHASE, plan_pool
from provisioner.actions.settings.roll_out import api_is_ready, roll_out_settings
from provisioner.errors import ProvisionError
from provisioner.execution.actions import ActionPlan
from provisioner.machines.base import MachineState
from provisioner.operations.node_taints import taint_actions, taint_steps
from provisioner.operations.node_traffic import return_to_service
from provisioner.operations.node_volumes import find_data
from provisioner.phases.connect import connect_reachable_hosts, disconnect
from provisioner.phases.gather_facts import gather_facts
from provisioner.phases.health_gate import wait_serving
from provisioner.phases.join_nodes import label_nodes, not_ready
from provisioner.plan import Change
from provisioner.pools.record import recorded_context, with_pools, without_hosts
from provisioner.pools.steps import (
    Join,
    Leave,
    PoolContext,
    abandoned,
    next_step,
    remaining_steps,
    with_members,
)
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord

DRAIN_TIMEOUT = 300.0  # seconds


def _report_billing(run: Run, members: Sequence[PoolMember]) -> None:
    if run.spec.provider.is_cloud:
        run.progress.line(
            f"warning: the machines of {', '.join(member.name for member in members)} are billed if they were created. "
            f"Run again to continue, or scale pool {members[0].pool} down or restore its settings to delete them."
        )


class PoolUpdater:
    """Brings pools to their desired state. The caller holds the cluster lock."""

    def __init__(
        self,
        home: ClusterHome,
        record: ClusterRecord,
        new_run: Callable[[DescribedCluster], Run],
        *,
        drain_timeout: float = DRAIN_TIMEOUT,
        delete_volumes: bool = False,
    ) -> None:
        """
        Args:
            record: The record with the desired pools. It is stored with the first change.
            new_run: Creates a run. Each step needs its own, because the hosts change.
        """
        self._home, self._record, self._new_run = home, record, new_run
        self._drain_timeout, self._delete_volumes = drain_timeout, delete_volumes
        self.added: list[str] = []
        self.removed: list[str] = []

    @property
    def cluster(self) -> DescribedCluster:
        return DescribedCluster(describe_record(self._home, self._record), self._record)

    async def plan(self, before: NodePool | None, pool: NodePool) -> ActionPlan:
        """Return the plan without changing anything. Raises ProvisionError if it would delete data without consent."""
        steps = list(remaining_steps(self._record.pools, pool, await self._observe(pool)))
        leaving = [step.member.name for step in steps if isinstance(step, Leave)]
        return plan_pool(self._home.name, before, pool, steps, await self._claims_to_delete(pool.name, leaving))

    async def update(self, before: ClusterRecord, pool: NodePool) -> None:
        """Store the desired pool, apply its labels and taints to the members, and take the remaining steps."""
        async with self._running() as run:
            previous = describe_record(self._home, before)
            members = hosts_named(run.spec, [member.name for member in self._record.pools.members_of(pool.name)])
            if changed := [host for host in members if host not in previous.hosts]:
                await connect_reachable_hosts(run, changed)
                await gather_facts(run, [host for host in changed if host.name in run.transports])
                await roll_out_settings(run, previous)
            async with admin_client(run) as client:
                for step in taint_steps(client, taint_actions(previous, run.spec)).values():
                    await step.do()
                self._store(self._record)
                nodes = {node["metadata"]["name"] for node in (await client.list(resources.NODES))["items"]}
                await label_nodes(client, run.narrowed(host for host in members if host.name in nodes).spec)
        await self._converge(pool)

    async def converge_all(self) -> tuple[Change, ...]:
        """Take the remaining steps of every pool, and return the changes."""
        for pool in self._record.pools.pools:
            await self.plan(pool, pool)
            await self._converge(pool)
        added = [Change(PHASE, "join the node", name) for name in self.added]
        return (*added, *(Change(PHASE, "remove the node", name) for name in self.removed))

    async def discard_abandoned(self) -> None:
        """Remove unwanted members that never joined or are half removed, before `provision cluster` repairs them."""
        unwanted = abandoned(self._record.pools, recorded_context(self._home.name, self._record))
        if not self._record.quorum_formed:
            for member in unwanted:
                async with self._running() as run:
                    await run.provider.remove(hosts_named(run.spec, [member.name]), run.progress.line)
                self._store(without_hosts(self._record, [member.name], shrink=False))
                self.removed.append(member.name)
            return
        leaving = [member for member in self._record.pools.members if member.state is MemberState.LEAVING]
        if not (unwanted or leaving):
            return
        async with self._running() as run:
            if not await api_is_ready(run):  # the repair must come first
                return
            states = await asyncio.to_thread(
                run.provider.observe, hosts_named(run.spec, [candidate.name for candidate in leaving])
            )
        for member in (
            *unwanted,
            *(candidate for candidate in leaving if states[candidate.name] is MachineState.ABSENT),
        ):
            await self._leave(member, is_lost=False)

    async def _converge(self, pool: NodePool) -> None:
        while True:
            context = await self._observe(pool)
            step = next_step(self._record.pools, pool, context)
            if step is None:
                break
            if isinstance(step, Join):
                await self._join(step.members)
            else:
                await self._leave(step.member, is_lost=step.member.name in context.lost)
        if pool.removing:
            others = tuple(other for other in self._record.pools.pools if other.name != pool.name)
            self._store_pools(dataclasses.replace(self._record.pools, pools=others))

    async def _observe(self, pool: NodePool) -> PoolContext:
        """A member is lost only if the provider and the API agree, because credentials may be for another account."""
        members = self._record.pools.members_of(pool.name)
        joined = [member.name for member in members if member.state is not MemberState.JOINING]
        async with self._running() as run, admin_client(run) as client:
            hosts = hosts_named(run.spec, joined)
            states = await asyncio.to_thread(run.provider.observe, hosts)
            down = not_ready(run.narrowed(hosts).spec, (await client.list(resources.NODES))["items"])
            data = await find_data(client, [member.name for member in members])
        lost = {name for name in down if states[name] is MachineState.ABSENT}
        return dataclasses.replace(recorded_context(self._home.name, self._record), lost=lost, with_data=data.keys())

    async def _join(self, members: Sequence[PoolMember]) -> None:
        names = [member.name for member in members]
        self._record = with_pools(self._record, with_members(self._record.pools, members))
        while True:
            async with self._running() as run:
                hosts = hosts_named(run.spec, names)
                try:
                    await add_nodes(run, hosts, self._record)
                except (ProvisionError, ExceptionGroup) as failure:
                    if (fallback := with_fallback_placement(self._home, self.cluster, failure)) is None:
                        _report_billing(run, members)
                        raise
                    run.progress.line(TRYING_FALLBACK)
                    self._record = fallback.record
                    continue
                async with admin_client(run) as client:
                    for member, host in zip(members, hosts, strict=True):
                        if member.state is MemberState.LEAVING:
                            await return_to_service(client, host.name)
                        await wait_serving(run, client, host)  # no old node leaves for one that cannot run Pods
                break
        self._store_pools(with_members(self._record.pools, members, MemberState.READY))
        self.added += [member.name for member in members if member.state is MemberState.JOINING]

    async def _leave(self, member: PoolMember, *, is_lost: bool) -> None:
        data = await self._claims_to_delete(member.pool, [member.name])
        if member.state is MemberState.READY:
            self._store_pools(with_members(self._record.pools, [member], MemberState.LEAVING))
        after = without_hosts(self._record, [member.name], shrink=False)
        async with self._running() as run:
            leaving = hosts_named(run.spec, [member.name])
            plan = plan_removal(run.spec, leaving, dead=is_lost, data=data)
            await remove_nodes(run, leaving, after, plan, drain_timeout=self._drain_timeout)
        self._record = after
        self.removed.append(member.name)

    async def _claims_to_delete(self, pool: str, leaving: Sequence[str]) -> dict[str, list[str]]:
        if not leaving:
            return {}
        async with self._running() as run, admin_client(run) as client:
            data = {host: sorted(map(str, kept)) for host, kept in (await find_data(client, leaving)).items()}
        if data and not self._delete_volumes:
            listed = "; ".join(f"{host} has {', '.join(claims)}" for host, claims in sorted(data.items()))
            raise ProvisionError(
                f"changing pool {pool} would delete data",
                why=f"the data of these claims exists only on nodes that would be removed: {listed}",
                next_step="Move the data and delete the claims, or make the change with `provision pools` and "
                "--delete-volumes. No data was deleted.",
            )
        return data

    @contextlib.asynccontextmanager
    async def _running(self) -> AsyncIterator[Run]:
        run = self._new_run(self.cluster)
        try:
            yield run
        finally:
            await disconnect(run)

    def _store_pools(self, pools: NodePools) -> None:
        self._store(with_pools(self._record, pools))

    def _store(self, record: ClusterRecord) -> None:
        self._home.write_record(record)
        self._record = record
