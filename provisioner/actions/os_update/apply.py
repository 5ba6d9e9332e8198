"""
`provision os-update`: update the operating system's packages on every host, and reboot where that is required.

Masters are updated one at a time, then workers in batches. A host is drained before it reboots, within the limits of
disruption budgets, and must be healthy again before the next one starts.
"""

from collections.abc import Mapping

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import NotFound
from cluster.wording import pluralize
from inventory.model import HostSpec, Role
from provisioner.actions.action_log import admin_client, run_plan
from provisioner.actions.etcd.federation_store import back_up_store
from provisioner.actions.etcd.snapshot import take_snapshot
from provisioner.actions.hooks import AROUND_DRAIN, with_hooks
from provisioner.actions.os_update.plan import OsState, plan_os_update
from provisioner.actions.upgrade.steps import KEPT_SNAPSHOTS
from provisioner.execution.actions import ActionPlan
from provisioner.execution.execute import Step
from provisioner.execution.fan_out import for_each
from provisioner.machines.base import MachineState
from provisioner.operations import drain, reboot
from provisioner.operations.packages.detect import package_manager_of
from provisioner.phases.connect import HostLocks, connect_hosts, disconnect
from provisioner.phases.health_gate import wait_serving
from provisioner.run import Run
from provisioner.transports.base import Transport

CORDONED_FOR = "hanse.io/closed-for"
"""Marks a Node that this command cordoned and will uncordon. Other cordons are kept."""
_VALUE = "os-update"


async def find_updates(run: Run, *, dry: bool = False) -> Mapping[str, OsState]:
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
        manager = await package_manager_of(transport)
        return OsState(
            await manager.list_updates(transport, dry=dry), await manager.reboot_due(transport), host.name in cordoned
        )

    return await for_each(run.spec.hosts, inspect)


async def update_os(
    run: Run, states: Mapping[str, OsState], *, boot: bool, batch_percent: int, drain_timeout: float
) -> ActionPlan:
    """
    Install the updates. The caller holds the cluster lock. Repeating the command resumes an interrupted run.

    Args:
        run: A run that is connected to all hosts.
        states: The result of `find_updates`.
        boot: Whether to reboot hosts that require it.
        batch_percent: Percentage of the workers that are updated concurrently.
        drain_timeout: Seconds to wait for a host's Pods to be evicted.

    Raises:
        ProvisionError: An update, reboot or health check failed. The remaining hosts were not changed.
    """
    plan = plan_os_update(run.spec, states, reboot=boot, batch_percent=batch_percent)
    async with HostLocks(run) as locks, admin_client(run) as client:
        await locks.take(run.spec.hosts)
        work = _UpdateSteps(run, client, locks, states, drain_timeout)
        description = f"update packages on {pluralize(len(states), 'host')}"
        await run_plan(run, plan, work.steps(), phase="Update the operating system", description=description)
    return plan


class _UpdateSteps:
    """The implementation and the completion check of each action."""

    def __init__(
        self, run: Run, client: ApiClient, locks: HostLocks, states: Mapping[str, OsState], drain_timeout: float
    ) -> None:
        self._run, self._client, self._locks = run, client, locks
        self._found, self._drain_timeout = states, drain_timeout
        self._passed: set[str] = set()

    def steps(self) -> dict[str, Step]:
        steps = {"snapshot": Step(self._take_snapshot, self._has_snapshot)}
        for host in self._run.spec.hosts:
            steps |= self._steps_of(host)
        return steps

    def _steps_of(self, host: HostSpec) -> dict[str, Step]:
        newer = self._found[host.name].packages

        async def install() -> None:
            await (await package_manager_of(self._transport(host))).install(self._transport(host), newer)

        async def is_installed() -> bool:
            return await (await package_manager_of(self._transport(host))).is_installed(self._transport(host), newer)

        async def needs_no_reboot() -> bool:
            return not await (await package_manager_of(self._transport(host))).reboot_due(self._transport(host))

        async def cordoned() -> bool:
            return await needs_no_reboot() or await drain.is_cordoned(self._client, host.name)

        async def drained() -> bool:
            return await needs_no_reboot() or not await drain.pods_to_evict(self._client, host.name)

        evict = Step(lambda: drain.drain(self._client, host.name, self._drain_timeout), drained)
        return {
            f"{host.name}/packages": Step(install, is_installed),
            f"{host.name}/cordon": Step(lambda: self._cordon(host), cordoned),
            f"{host.name}/drain": with_hooks(self._run, host, evict, **AROUND_DRAIN, unless=needs_no_reboot),
            f"{host.name}/reboot": Step(lambda: self._reboot(host), needs_no_reboot),
            f"{host.name}/gate": Step(lambda: self._gate(host), lambda: self._has_passed(host)),
            f"{host.name}/uncordon": Step(lambda: self._uncordon(host), lambda: self._is_uncordoned(host)),
        }

    def _transport(self, host: HostSpec) -> Transport:
        return self._run.transport(host)  # a reboot replaces the transport

    async def _take_snapshot(self) -> None:
        run = self._run
        await (take_snapshot(run, keep=KEPT_SNAPSHOTS) if run.spec.with_role(Role.ETCD) else back_up_store(run))
        self._passed.add("")

    async def _has_snapshot(self) -> bool:
        return "" in self._passed

    async def _cordon(self, host: HostSpec) -> None:
        change = {"metadata": {"annotations": {CORDONED_FOR: _VALUE}}, "spec": {"unschedulable": True}}
        await self._client.patch(resources.NODES, host.name, change)

    async def _uncordon(self, host: HostSpec) -> None:
        change = {"metadata": {"annotations": {CORDONED_FOR: None}}, "spec": {"unschedulable": None}}
        await self._client.patch(resources.NODES, host.name, change)

    async def _is_uncordoned(self, host: HostSpec) -> bool:
        try:
            node = await self._client.get(resources.NODES, host.name)
        except NotFound:
            return True
        return CORDONED_FOR not in (node["metadata"].get("annotations") or {})

    async def _reboot(self, host: HostSpec) -> None:
        run, before = self._run, await reboot.boot_id(self._transport(host))
        await self._locks.let_go(host)
        await reboot.start(self._transport(host))
        await disconnect(run, [host])

        async def read_boot_id() -> str:
            if run.provider.observe([host])[host.name] is not MachineState.RUNNING:
                await run.provider.create([host], lambda text: run.progress.line(text, host.name))
            await connect_hosts(run, [host], booting=False)
            boot_id = await reboot.boot_id(self._transport(host))
            if boot_id == before:
                await disconnect(run, [host])
            return boot_id

        await reboot.wait(host.name, before, read_boot_id)
        await self._locks.take([host])

    async def _gate(self, host: HostSpec) -> None:
        await wait_serving(self._run, self._client, host)
        self._passed.add(host.name)

    async def _has_passed(self, host: HostSpec) -> bool:
        return host.name in self._passed
