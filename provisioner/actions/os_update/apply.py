"""
`provision os-update`: update the operating system's packages on every host, and reboot where that is required.

Masters are updated one at a time, then workers in batches. A host is drained before it reboots, within the limits of
disruption budgets, and must be healthy again before the next one starts. The only node of a cluster is not drained:
its Pods have nowhere to go, so a budget could never be met. They stop gracefully when it shuts down.
"""

import contextlib
from collections.abc import AsyncIterator, Iterator, Mapping
from dataclasses import dataclass
from functools import partial

from cluster.api import resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import annotations_of
from cluster.maintenance.drain import (
    CORDONED_FOR,
    FOR_COMMAND,
    cordon_for,
    is_only_node,
    pods_to_evict,
    undo_cordon,
    why_not_evictable,
)
from cluster.maintenance.packages.detect import package_manager_of
from cluster.maintenance.packages.model import Package, PackageError, PackageManager, record_patched
from cluster.waiting import Wait
from cluster.wording import pluralize
from inventory.model import HostSpec, Role
from provisioner.actions.admin_client import admin_client
from provisioner.actions.etcd.federation_store import back_up_store
from provisioner.actions.etcd.snapshot import take_snapshot
from provisioner.actions.execute import execute
from provisioner.actions.hooks import AROUND_DRAIN, with_hooks
from provisioner.actions.upgrade.plan import batches, health_gate
from provisioner.errors import HostUnfitError, ProvisionError
from provisioner.execution.actions import SNAPSHOT, Action, ActionPlan, Approval, Difference
from provisioner.execution.builder import PlanBuilder
from provisioner.execution.execute import Step, run_once
from provisioner.execution.fan_out import for_each
from provisioner.machines.base import MachineState
from provisioner.operation_record import RunKind
from provisioner.operations import drain, etcd, reboot
from provisioner.phases.connect import HostLocks, connect_hosts, disconnect
from provisioner.phases.health_gate import wait_serving
from provisioner.phases.maintenance_window import forget_undone_work
from provisioner.run import Run
from provisioner.transports.base import Transport

_NO_TURN = (
    "warning: this cluster belongs to a federation, and os-update neither waits for the other members nor moves "
    "applications to their standbys. For that, first take a turn with a ClusterRemedy that has `downtimeSeconds`, "
    "or set `maintenance_window` in the inventory."
)


@dataclass(frozen=True, slots=True)
class OsState:
    """The pending updates of a host."""

    packages: tuple[Package, ...] = ()
    reboot_due: str = ""
    """Why the host must reboot; empty if it need not."""
    cordoned: bool = False
    """An interrupted run left the Node cordoned."""
    is_only_node: bool = False


@dataclass(frozen=True, slots=True)
class UpdateOptions:
    reboot: bool
    """Whether to drain and reboot hosts that require a reboot."""
    batch_percent: int
    """Percentage of the workers that are updated concurrently. The first worker is updated alone."""
    drain_timeout: float
    """Seconds to wait for a host's Pods to be evicted."""


@contextlib.asynccontextmanager
async def packages_on(transport: Transport) -> AsyncIterator[PackageManager]:
    """Yield the host's package manager, and raise its errors as ProvisionError. A host without one is unfit."""
    manager = None
    try:
        yield (manager := await package_manager_of(transport))
    except PackageError as error:
        kind, again = (ProvisionError, " Then run again.") if manager else (HostUnfitError, "")
        raise kind(error.what, why=error.why, next_step=error.next_step + again, host=transport.host) from error


async def _find_updates(run: Run, *, dry: bool) -> Mapping[str, OsState]:
    """
    Connect to all hosts and return their pending updates. Only the hosts' package indexes are changed.

    Raises:
        ProvisionError: Some hosts cannot read their package repositories.
    """
    await connect_hosts(run, run.spec.hosts, booting=False)
    async with admin_client(run) as client:
        nodes = [] if run.spec.federation else (await client.list(resources.NODES))["items"]
    cordoned = {
        node["metadata"]["name"] for node in nodes if CORDONED_FOR in (node["metadata"].get("annotations") or {})
    }

    async def inspect(host: HostSpec) -> OsState:
        if host.shares_machine:
            run.progress.line("is skipped: `provision os-update` of its cluster updates the machine", host.name)
            return OsState()
        transport = run.transport(host)
        async with packages_on(transport) as manager:
            packages, reboot_due = await manager.list_updates(transport, dry=dry), await manager.reboot_due(transport)
        return OsState(packages, reboot_due, host.name in cordoned, is_only_node=is_only_node(nodes))

    return await for_each(run.spec.hosts, inspect)


async def update_os(run: Run, options: UpdateOptions, approve: Approval, *, dry: bool) -> ActionPlan | None:
    """
    Install the updates, and return the plan if it was approved. The caller holds the cluster lock.

    Raises:
        ProvisionError: An update, reboot or health check failed. The remaining hosts were not changed, and the same
            command resumes.
    """
    with run.progress.phase("Inspect the current state"):
        states = await _find_updates(run, dry=dry)
    async with HostLocks(run) as locks, admin_client(run) as client:
        builder = plan_os_update(run, client, locks, states, options)
        may_reboot = options.reboot and any(state.packages or state.reboot_due for state in states.values())
        if may_reboot and not run.spec.federation and await is_federation_member(client):
            run.progress.line(_NO_TURN)
        if not approve(builder.plan):
            return None
        await locks.take(run.spec.hosts)
        description = f"update packages on {pluralize(len(states), 'host')}"
        await execute(run, builder, description, phase="Update the operating system")
        if options.reboot and run.spec.settings.maintenance_window:
            await forget_undone_work(client)
    return builder.plan


async def is_federation_member(client: ApiClient) -> bool:
    namespace = await get_or_none(client, resources.NAMESPACES, "federation-system")
    return "federation.hanse.io/federation-id" in annotations_of(namespace or {})


def plan_os_update(
    run: Run, client: ApiClient, locks: HostLocks, states: Mapping[str, OsState], options: UpdateOptions
) -> PlanBuilder:
    """`states` has the pending updates by host name."""
    builder = PlanBuilder(RunKind.OS_UPDATE, run.spec.name)
    work = {
        host.name: list(_HostUpdate(run, client, locks, host, states[host.name]).actions(options))
        for host in run.spec.hosts
    }
    if any(work.values()):
        builder.add(SNAPSHOT, run_once(partial(take_snapshot if run.spec.with_role(Role.ETCD) else back_up_store, run)))
    for batch in batches(run.spec, options.batch_percent):
        before = builder.last
        for host in batch:
            builder.add_chain(work[host.name], after=before)
    return builder


class _HostUpdate:
    def __init__(self, run: Run, client: ApiClient, locks: HostLocks, host: HostSpec, state: OsState) -> None:
        self._run, self._client, self._locks = run, client, locks
        self._host, self._state = host, state

    def actions(self, options: UpdateOptions) -> Iterator[tuple[Action, Step]]:
        run, host, name, state = self._run, self._host, self._host.name, self._state
        if state.packages:
            changes = tuple(Difference(package.name, package.before, package.after) for package in state.packages)
            install = Action(f"{name}/packages", "install packages", name, changes=changes)
            yield install, Step(self._install, self._is_installed)
        may_reboot = options.reboot and bool(state.packages or state.reboot_due)
        cordons = may_reboot and host.has(Role.NODE) and not state.is_only_node
        if cordons:
            yield Action(f"{name}/cordon", "cordon the Node", name), Step(self._cordon, self._is_cordoned)
        if may_reboot and host.has(Role.NODE):
            evict = Step(partial(self._drain, options.drain_timeout), self._is_drained)
            evict = with_hooks(run, host, evict, **AROUND_DRAIN, unless=self._needs_no_reboot)
            what = "keep its Pods until it shuts down, because it is the only node"
            yield Action(f"{name}/drain", what if state.is_only_node else "evict its Pods", name), evict
        if may_reboot:
            why = state.reboot_due or "if the packages require it"
            yield Action(f"{name}/reboot", f"reboot ({why})", name), Step(self._reboot, self._needs_no_reboot)
        if state.packages or may_reboot or state.cordoned:
            yield health_gate(host), run_once(partial(wait_serving, run, self._client, host))
        if cordons or (host.has(Role.NODE) and state.cordoned):
            yield Action(f"{name}/uncordon", "uncordon the Node", name), Step(self._uncordon, self._is_uncordoned)

    @property
    def _transport(self) -> Transport:
        return self._run.transport(self._host)  # a reboot replaces the transport

    async def _install(self) -> None:
        async with packages_on(self._transport) as manager:
            await manager.install(self._transport, self._state.packages)
            await record_patched(self._transport)

    async def _is_installed(self) -> bool:
        async with packages_on(self._transport) as manager:
            return await manager.is_installed(self._transport, self._state.packages)

    async def _needs_no_reboot(self) -> bool:
        async with packages_on(self._transport) as manager:
            return not await manager.reboot_due(self._transport)

    async def _require_etcd_peers(self) -> None:
        """Raise ProvisionError if another etcd member is unhealthy, because this reboot could then end the quorum."""
        for peer in self._run.spec.with_role(Role.ETCD) if self._host.has(Role.ETCD) else ():
            if peer.name != self._host.name:
                await etcd.wait_healthy(self._run.transport(peer))

    async def _cordon(self) -> None:
        await self._require_etcd_peers()
        await cordon_for(self._client, self._host.name, FOR_COMMAND)

    async def _is_cordoned(self) -> bool:
        return await self._needs_no_reboot() or await drain.is_cordoned(self._client, self._host.name)

    async def _drain(self, max_wait: float) -> None:
        """Evict the Pods. After a failure, uncordon the Node, because those with local volumes can run only there."""
        if self._state.is_only_node:
            return
        try:
            if why := await Wait(max_wait).last_obstacle(partial(why_not_evictable, self._client, self._host.name)):
                raise ProvisionError(
                    f"node {self._host.name} cannot be drained, so none of its Pods was evicted",
                    why=why,
                    next_step="Add replicas or change the disruption budget, then run again.",
                )
            await drain.drain(self._client, self._host.name, max_wait)
        except ProvisionError:
            if not await self._is_uncordoned():
                await self._uncordon()
            raise

    async def _is_drained(self) -> bool:
        if self._state.is_only_node:
            return True
        return await self._needs_no_reboot() or not await pods_to_evict(self._client, self._host.name)

    async def _uncordon(self) -> None:
        await undo_cordon(self._client, self._host.name)

    async def _is_uncordoned(self) -> bool:
        if (node := await get_or_none(self._client, resources.NODES, self._host.name)) is None:
            return True
        return CORDONED_FOR not in (node["metadata"].get("annotations") or {})

    async def _reboot(self) -> None:
        await self._require_etcd_peers()
        run, host, before = self._run, self._host, await reboot.boot_id(self._transport)
        await self._locks.let_go(host)
        await reboot.start(self._transport)
        await disconnect(run, [host])

        async def read_boot_id() -> str:
            if run.provider.observe([host])[host.name] is not MachineState.RUNNING:
                await run.provider.create([host], lambda text: run.progress.line(text, host.name))
            await connect_hosts(run, [host], booting=False)
            boot_id = await reboot.boot_id(self._transport)
            if boot_id == before:
                await disconnect(run, [host])
            return boot_id

        await reboot.wait(host.name, before, read_boot_id)
        await self._locks.take([host])
