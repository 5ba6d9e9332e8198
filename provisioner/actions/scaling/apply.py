"""Carry out one decision of the node autoscaler with the steps of `provision pools`, and resume earlier ones."""

import asyncio
import dataclasses
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field

from cluster.node_autoscaler.model import Cause
from inventory.pools.model import MemberState, NodePools, PoolMember
from provisioner.actions.autoscaler.location import is_on_master
from provisioner.actions.autoscaler.on_master import from_inside, has_current_program
from provisioner.actions.describe import DescribedCluster, describe_record
from provisioner.actions.pools.apply import PoolUpdater
from provisioner.errors import ProvisionError
from provisioner.execution.failpoints import reach
from provisioner.operation_record import CaRotation, unfinished_operations
from provisioner.pools.record import recorded_context, with_pools
from provisioner.pools.scaling import Scaling, unfinished_members, with_resized_pools, with_scaling
from provisioner.releases import read_release_state
from provisioner.run import Run
from provisioner.state import ClusterHome, ClusterRecord

RunFactory = Callable[[DescribedCluster], Run]
BATCH_SIZE = 30
"""At most this many machines share `join_seconds`, because clouds limit the rate of requests."""


@dataclass(slots=True)
class Outcome:
    added: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    not_joined: list[tuple[str, str, str]] = field(default_factory=list)
    """The pool, the zone and the reason for each machine that was given up."""
    not_removed: dict[str, str] = field(default_factory=dict)
    """Member name -> reason."""


def pause_reason(home: ClusterHome, record: ClusterRecord) -> str:
    """Return why nothing may be changed now, or an empty string."""
    for operation in unfinished_operations(home, [host.name for host in describe_record(home, record).hosts]):
        if not (isinstance(operation, CaRotation) and operation.whole):  # hosts can join between its stages
            return f"`{operation.resume_command(home)}` is unfinished"
    releases = read_release_state(home)
    if releases is None or (is_on_master(home) and not has_current_program(home)):
        return f"`{home.reconcile_command}` is unfinished"
    return f"`{home.command('upgrade')}` is unfinished" if releases.going_to else ""


def pool_updater(home: ClusterHome, new_run: RunFactory) -> PoolUpdater:
    """Return an updater that never changes the masters' taints, even while it replaces a pool's only node."""

    def adapted_run(cluster: DescribedCluster) -> Run:
        spec = from_inside(cluster.spec) if is_on_master(home) else cluster.spec
        hosts = tuple(dataclasses.replace(host, is_temporary=True) for host in spec.hosts)
        return new_run(cluster._replace(spec=dataclasses.replace(spec, hosts=hosts)))

    return PoolUpdater(home, adapted_run)


class Scaler:
    """The caller holds the cluster's lock."""

    def __init__(self, home: ClusterHome, new_run: RunFactory) -> None:
        self._home, self._updater = home, pool_updater(home, new_run)
        self._outcome = Outcome(self._updater.added, self._updater.removed)

    async def apply(self, scaling: Scaling) -> Outcome:
        home, record = self._home, self._updater.record
        if pause_reason(home, record):
            return self._outcome
        self._store(with_scaling(record.pools, scaling, recorded_context(home.name, record)))
        reach("recorded the decision")
        leaving = self._unfinished(MemberState.LEAVING)
        down = await self._updater.find_down(record, leaving)
        # Pods leave dead nodes first, and running nodes last, when their replacements have joined.
        await self._remove([member for member in leaving if member.name in down])
        joining = self._unfinished(MemberState.JOINING)
        for pool in dict.fromkeys(member.pool for member in joining):
            of_pool = [member for member in joining if member.pool == pool]
            for start in range(0, len(of_pool), BATCH_SIZE):
                await self._add(of_pool[start : start + BATCH_SIZE])
        await self._remove([member for member in self._unfinished(MemberState.LEAVING) if member.name not in down])
        return self._outcome

    async def _add(self, members: Sequence[PoolMember]) -> None:
        updater = self._updater
        timeout = describe_record(self._home, updater.record).node_autoscaler.join_seconds
        if not (failure := await _failure_of(updater.join(members), timeout)):
            return
        down = await updater.find_down(updater.record, members)
        # One machine fails the whole batch, although the others may have come up.
        up = [member for member in members if member.name not in down]
        if down and len(up) > 1 and not await _failure_of(updater.join(up), timeout):
            members = [member for member in members if member.name in down]
        for member in members:
            if why := failure if member.name in down else await _failure_of(updater.join([member]), timeout):
                self._outcome.not_joined.append((member.pool, member.zone, f"{member.name} did not join ({why})"))
                given_up = dataclasses.replace(member, state=MemberState.LEAVING, cause=Cause.NOT_JOINED.value)
                self._store(with_resized_pools(updater.record.pools, [given_up]))

    async def _remove(self, members: Sequence[PoolMember]) -> None:
        updater = self._updater
        for member in members:
            is_lost = bool(await updater.find_lost(updater.record, [member]))
            if why := await _failure_of(updater.leave(member, is_lost=is_lost)):
                self._outcome.not_removed[member.name] = why
                if member.cause == Cause.UNNEEDED and not await updater.find_down(updater.record, [member]):
                    await updater.keep(member)

    def _unfinished(self, state: MemberState) -> list[PoolMember]:
        record = self._updater.record
        members = unfinished_members(record.pools, recorded_context(self._home.name, record))
        return [member for member in members if member.state is state]

    def _store(self, pools: NodePools) -> None:
        self._home.write_record(with_pools(self._updater.record, pools))
        self._home.checkpoint()


def describe_failure(error: BaseException) -> str:
    if isinstance(error, BaseExceptionGroup):
        return "; ".join(dict.fromkeys(map(describe_failure, error.exceptions)))
    return f"{error.what}: {error.why}" if isinstance(error, ProvisionError) else str(error) or "timed out"


async def _failure_of(step: Awaitable[None], max_wait: float | None = None) -> str:
    """Return why the step failed, or an empty string. A failure of the API is not the machine's, and is raised."""
    failure = ""
    try:
        async with asyncio.timeout(max_wait):
            await step
    except* (ProvisionError, TimeoutError) as errors:
        failure = describe_failure(errors)
    return failure
