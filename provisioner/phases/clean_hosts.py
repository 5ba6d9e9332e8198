"""
Uninstall Hanse from hosts: stop its services, remove the files that the roles recorded, and clean up runtime state.
"""

import asyncio
import inspect
from collections.abc import Collection, Sequence

from inventory.model import HostSpec, Role
from inventory.settings.export import bind_mounts
from provisioner.ansible_runs import raise_failed
from provisioner.errors import ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.facts.host_facts import LEASE_GUARD_UNIT, units_of
from provisioner.operations import clean_host, host_snapshots
from provisioner.operations.units import stop_units
from provisioner.phases.configure_hosts import ansible_for, export_inventory, forget_configured
from provisioner.phases.connect import disconnect, locked_hosts, try_connect_hosts
from provisioner.phases.gather_facts import gather_facts
from provisioner.run import Run


async def clean_hosts(run: Run, wanted: Sequence[HostSpec]) -> list[ProvisionError]:
    """Clean and disconnect all reachable hosts, and return an error for each unreachable one."""
    unreachable = await try_connect_hosts(run, wanted)
    hosts = [host for host in wanted if host.name in run.transports]
    if not hosts:
        return unreachable
    async with locked_hosts(run, hosts, any_clock=True), ansible_for(run, "reset.yml") as ansible:
        await gather_facts(run, hosts)

        async def stop(host: HostSpec) -> None:
            # A host that failed preflight has none of the cluster's units, but may run another containerd or etcd.
            if run.facts_of(host).files_hash:
                await stop_units(run.transport(host), tuple(reversed(units_of(host))))
                if host.has(Role.NODE):
                    await stop_units(run.transport(host), (LEASE_GUARD_UNIT,))
                if host.has(Role.ETCD):
                    await stop_units(run.transport(host), host_snapshots.TASK_UNITS)  # also clears a failed state
            await _clean(run, host, "end")

        await for_each(hosts, stop)
        inventory = export_inventory(run, hosts, "", ansible.plain_name)
        raise_failed(await ansible.run(inventory, lambda host, text: run.progress.line(text, host)))
        await for_each(hosts, lambda host: _clean(run, host, "remove"))
    await disconnect(run, hosts)
    return unreachable


async def _clean(run: Run, host: HostSpec, step: str) -> None:
    argv = ["python3", "-I", "-", step, run.spec.control_plane.virtual_address, ",".join(sorted(host.roles))]
    argv += [f"{target}={source}" for target, source in bind_mounts(host).items()]
    result = await run.transport(host).run(argv, stdin=inspect.getsource(clean_host).encode())
    next_step = "Run the command again; it skips anything already removed."
    for line in result.checked("cannot clean the host", next_step, host.name).splitlines():
        run.progress.line(line, host.name)


async def forget_hosts(run: Run, names: Collection[str]) -> None:
    """Delete the keys and records of removed hosts."""
    for name in names:
        forget_configured(run.home, name)
        await asyncio.to_thread(run.home.forget_host, name)
